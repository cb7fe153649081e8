//! The code that a result belongs to, as hashes of the working tree.
//!
//! Invariant: a hash changes with the name or the content of each file that it covers, whether git
//! tracks the file or not. No hash covers the docs, or a file that git ignores.

use std::process::Command;

use headcount_testkit::process;

use crate::workspace::{Workspace, is_doc, output};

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

impl Code {
    /// Reads the working tree. Returns `None` outside a git checkout.
    pub fn read(workspace: &Workspace) -> Option<Self> {
        let mut paths = workspace.files()?;
        paths.retain(|path| !is_doc(path) && workspace.root.join(path).is_file());
        let mut git = Command::new("git");
        git.args(["hash-object", "--no-filters", "--"]).args(&paths);
        let hashes = output(git.current_dir(&workspace.root))?;
        let files = Vec::from_iter(paths.into_iter().zip(hashes.lines().map(str::to_owned)));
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
