//! Runs the README's commands as they are written there.
//!
//! Invariant: only the address and the tokens may differ.

use crate::process;

/// A page of the checkout. It is read at run time, because this crate's package does not have it.
pub(crate) fn page(path: &str) -> String {
    let path = format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(&path).unwrap_or_else(|why| panic!("{path}: {why}"))
}

/// Asserts that the node at `url` answers every curl command of the README as the comment below
/// that command says. The response has the number of new items only if the node runs `alone`.
pub fn assert_answers(url: &str, alone: bool) {
    let readme = page("README.md").replace("\\\n", "");
    let lines: Vec<&str> = readme.lines().collect();
    let mut checked = 0;
    for pair in lines.windows(2).filter(|pair| pair[0].starts_with("curl ")) {
        let Some(expected) = pair[1].strip_prefix("# ") else {
            continue;
        };
        let command = pair[0].replace("http://localhost:3000", url) + " --silent";
        let answer = process::run(process::command("sh").args(["-c", &command]), "").stdout;
        let expected = if alone {
            expected.to_owned()
        } else {
            expected.replace("\"new\":1,", "").replace("\"new\":0,", "")
        };
        // Tokens differ between incarnations.
        let shape = |text: &str| match text.split_once("\"token\":\"") {
            Some((before, rest)) => {
                let (_, after) = rest.split_once('"').expect("its end");
                format!("{before}\"token\":\"…\"{after}")
            }
            None => text.to_owned(),
        };
        assert_eq!(shape(&answer), shape(&expected), "{command}");
        checked += 1;
    }
    assert!(checked >= 2, "only {checked} curls show their answers");
}
