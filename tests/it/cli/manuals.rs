//! `headcount completions` and `headcount man`.
//!
//! Invariant: they cover nested commands, and show no value from the environment.

use std::fs;

use crate::node::{headcount, run};
use headcount_testkit::process;

#[test]
fn bash_completes_a_flag_and_other_shells_get_a_script() {
    let script = run(&["completions", "bash"]).stdout
        + "COMP_WORDS=(headcount key add --sco) COMP_CWORD=3
           _headcount headcount --sco add; echo $COMPREPLY";
    let completed = process::run(&mut process::command("bash"), &script);
    assert_eq!(completed.stdout, "--scope\n", "{}", completed.stderr);
    for shell in ["zsh", "fish", "elvish", "powershell"] {
        assert!(run(&["completions", shell]).stdout.contains("data-dir"));
    }
    assert_eq!(run(&["completions", "nonesuch"]).status.code(), Some(2));
}

#[test]
fn man_pages_name_variables_without_their_values() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut man = headcount();
    man.args(["man", "man1"]).current_dir(&dir);
    let ran = process::run(man.env("HEADCOUNT_DATA_DIR", "nonesuch"), "");
    assert!(ran.status.success(), "{}", ran.stderr);
    let path = dir.path().join("man1/headcount-key-add.1");
    let page = fs::read_to_string(&path).expect("a page");
    assert!(page.contains("HEADCOUNT_DATA_DIR") && !page.contains("nonesuch"));
    let refused = run(&["man", path.to_str().expect("text")]);
    assert_eq!(refused.status.code(), Some(1));
}
