//! The code that a result belongs to, as hashes of the working tree.
//!
//! Invariant: a hash changes with the name or the content of each file that it covers, whether git
//! tracks the file or not. No hash covers the docs, or a file that git ignores.

use std::process::Command;

use headcount_testkit::process;

use crate::changed;
use crate::workspace::{Workspace, output};

/// The hexadecimal digits that a hash keeps.
const HASH_DIGITS: usize = 16;

/// The files of the working tree that are not docs.
#[derive(Debug)]
pub struct Code {
    /// Each path, with the hash of its content.
    files: Vec<(String, String)>,
    /// The hash of all files.
    pub hash: String,
}

/// The reports are docs too, so publishing the results keeps them valid.
fn is_doc(path: &str) -> bool {
    path.starts_with("docs/") || path.ends_with(".md")
}

impl Code {
    /// Reads the working tree. Returns `None` if git does not know it, as in an unpacked archive.
    pub fn read(workspace: &Workspace) -> Option<Self> {
        let list = "git ls-files -z --cached --others --exclude-standard 2>/dev/null";
        let listed = output(&mut workspace.shell(list))?;
        let mut paths = Vec::from_iter(listed.split_terminator('\0'));
        // A deleted file stays in git's index until the next commit.
        paths.retain(|path| !is_doc(path) && workspace.root.join(path).is_file());
        paths.sort_unstable();
        let mut git = Command::new("git");
        git.args(["hash-object", "--no-filters", "--"]).args(&paths);
        let hashes = output(git.current_dir(&workspace.root))?;
        let files = paths.into_iter().zip(hashes.lines());
        let files = files.map(|(path, hash)| (path.to_owned(), hash.to_owned()));
        let files = Vec::from_iter(files);
        let hash = hash("", files.iter());
        Some(Self { files, hash })
    }

    /// The hash of `text`, and of the files whose paths `covers` accepts.
    pub fn hash_of(&self, text: &str, covers: impl Fn(&str) -> bool) -> String {
        hash(text, self.files.iter().filter(|(path, _)| covers(path)))
    }
}

fn hash<'a>(text: &str, files: impl Iterator<Item = &'a (String, String)>) -> String {
    let mut list = String::from_iter(files.flat_map(|(path, hash)| [hash, " ", path, "\0"]));
    list.push_str(text);
    let hashed = process::run(Command::new("git").args(["hash-object", "--stdin"]), &list);
    hashed.stdout.chars().take(HASH_DIGITS).collect()
}

/// The commit, and whether the code differs from it.
pub fn commit(workspace: &Workspace) -> String {
    let head = output(&mut workspace.shell("git rev-parse --short=8 HEAD")).unwrap_or_default();
    let changed = changed::paths(workspace, Some("HEAD"));
    if changed.is_ok_and(|paths| paths.iter().all(|path| is_doc(path))) {
        head.trim().to_owned()
    } else {
        format!("{}, changed", head.trim())
    }
}
