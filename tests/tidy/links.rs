//! Links in Markdown, and paths of the manual in any text file: messages, comments and scripts.
//!
//! Invariant: every target exists, every anchor is one that GitHub gives a heading, and the index
//! lists every page.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::files;

fn in_checkout(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// The anchors of a page. A comment in a code block is no heading.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut is_code = false;
    for line in page.lines() {
        is_code ^= line.trim_start().starts_with("```");
        if is_code || !line.starts_with('#') {
            continue;
        }
        let title = line.trim_start_matches('#').trim().to_lowercase();
        let kept = title.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "");
        let first = kept.replace(' ', "-");
        let mut anchor = first.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{first}-{repeats}");
        }
    }
    anchors
}

/// The relative targets in a line of Markdown: links, link definitions and HTML attributes.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let openings = ["](", "src=\"", "srcset=\"", "href=\""].into_iter();
    let inline = openings.flat_map(|opening| line.split(opening).skip(1));
    let defined = line
        .strip_prefix('[')
        .and_then(|rest| rest.split_once("]: "));
    let targets = inline.chain(defined.map(|(_, target)| target));
    let targets = targets.filter_map(|rest| rest.split([')', '"', ' ']).next());
    targets.filter(|target| !target.is_empty() && !target.contains(':'))
}

/// The paths below `docs/` in a line of any text. After a slash, only pages count, because the
/// service has routes below `/docs`. URLs belong to other projects.
fn mentions(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"/.-_#".contains(c));
    words.filter_map(|word| {
        let (before, path) = word.trim_end_matches('.').split_at(word.find("docs/")?);
        let is_ours = before.is_empty() || (path.contains(".md") && !before.starts_with("//"));
        is_ours.then_some(path)
    })
}

/// Whether `target` exists, relative to the file at `path`, which contains `text`.
fn exists(path: &str, text: &str, target: &str) -> bool {
    let beside = |file: &str| in_checkout(path).with_file_name(file);
    match target.split_once('#') {
        None => beside(target).exists(),
        Some(("", anchor)) => anchors(text).contains(anchor),
        Some((file, anchor)) => {
            fs::read_to_string(beside(file)).is_ok_and(|page| anchors(&page).contains(anchor))
        }
    }
}

/// A finding for each broken link or path in one file.
fn broken(path: &str, text: &str) -> Vec<String> {
    let mut findings = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let mentioned = mentions(line).filter(|target| !exists("README.md", "", target));
        let mut targets: BTreeSet<&str> = mentioned.collect();
        if path.ends_with(".md") {
            targets.extend(links(line).filter(|target| !exists(path, text, target)));
        }
        for target in targets {
            findings.push(format!("{path}:{number}: {target} does not exist"));
        }
    }
    findings
}

/// The pages that the index does not link.
fn unlisted(files: &BTreeMap<String, String>) -> Vec<&str> {
    let mut listed = BTreeSet::from(["docs/README.md".to_owned()]);
    let targets = files["docs/README.md"].lines().flat_map(links);
    listed.extend(targets.map(|target| format!("docs/{target}")));
    let paths = files.keys().map(String::as_str);
    let pages = paths.filter(|path| path.starts_with("docs/") && path.ends_with(".md"));
    pages.filter(|page| !listed.contains(*page)).collect()
}

#[test]
fn every_link_and_anchor_exists() {
    let mut files = files();
    // These tests have broken examples.
    files.retain(|path, _| !path.starts_with("tests/tidy/"));
    let findings = files.iter().flat_map(|(path, text)| broken(path, text));
    let findings: Vec<String> = findings.collect();
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

#[test]
fn the_index_lists_every_page() {
    let mut files = files();
    assert_eq!(unlisted(&files), [""; 0], "add these to docs/README.md");
    files.insert("docs/guides/new.md".to_owned(), String::new());
    assert_eq!(unlisted(&files), ["docs/guides/new.md"]);
}

#[test]
fn broken_links_and_paths_are_found() {
    for (path, text, count) in [
        ("a.md", "# It's `a`\n[1](#its-a) [2](https://b)", 0),
        ("a.md", "# A\n# A\n[1](#a) [2](#a-1)", 0),
        ("a.md", "```sh\n# a\n```\n[1](#a)", 1),
        ("a.md", "[1](#b) [2](README.md#c) [3](b.md) [4](b.md#c)", 4),
        ("a.md", "<img src=\"b.png\">\n[c]: c.md", 2),
        ("docs/a.md", "[1](README.md#guides) [2](../src)", 0),
        ("a.rs", "// See docs/README.md#guides.", 0),
        ("a.rs", "\"see\\ndocs/b.md\" // (docs/README.md#c)", 2),
        ("a.sh", "cat $root/docs/b.md docs/c", 2),
        ("a.js", "'/docs/a.js' // https://b.org/docs/c.md", 0),
    ] {
        assert_eq!(broken(path, text).len(), count, "{path}: {text}");
    }
}
