//! Links to sections of the manual.
//!
//! Invariant: each leads to a heading, by the anchor that GitHub gives it.

use std::fs;
use std::path::Path;

use super::files;

fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = title.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "");
    kept.replace(' ', "-")
}

/// The links of the page at `path` whose section does not exist.
fn broken<'a>(path: &str, text: &'a str) -> Vec<&'a str> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    let is_broken = |target: &&str| {
        let (other, wanted) = match target.split_once('#') {
            Some(("", wanted)) => (text.to_owned(), wanted),
            Some((file, wanted)) if !file.contains(':') => {
                let other = fs::read_to_string(page.with_file_name(file));
                (other.unwrap_or_default(), wanted)
            }
            _ => return false,
        };
        let mut headings = other.lines().filter(|line| line.starts_with('#'));
        !headings.any(|heading| anchor(heading) == wanted)
    };
    let targets = text.split("](").skip(1);
    let targets = targets.filter_map(|rest| rest.split(')').next());
    targets.filter(is_broken).collect()
}

#[test]
fn every_link_to_a_section_finds_it() {
    for (path, text) in files().iter().filter(|(path, _)| path.ends_with(".md")) {
        assert_eq!(broken(path, text), [""; 0], "{path}");
    }
    let page = "# It's `a`\n[1](#its-a) [2](#b) [3](README.md#try-it) [4](README.md#c)";
    assert_eq!(broken("a.md", page), ["#b", "README.md#c"]);
}
