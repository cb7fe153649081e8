//! `headcount verify` and `headcount salvage`.
//!
//! Invariant: neither changes the data directory that it reads.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::Path;

use super::data_dir::{contents, node_with_items};
use crate::node::{Node, headcount, items, run};

/// The program as a user with read access only, whichever user runs the tests. The copy is in a
/// directory that this user may enter.
fn as_a_reader(dir: &Path) -> std::process::Command {
    let mut command = headcount();
    // Root may write regardless of a file's mode.
    if fs::metadata(dir).expect("there").uid() == 0 {
        let program = dir.join("headcount");
        // Another process copies it: a program cannot run while a file descriptor may write to it,
        // and children that other tests start at this moment would inherit that of a copy here.
        let mut copy = std::process::Command::new("cp");
        let copied = copy.arg(command.get_program()).arg(&program).status();
        assert!(copied.expect("ran").success(), "copied");
        command = std::process::Command::new(program);
        command.env_clear().uid(65534).gid(65534);
    }
    command
}

fn allow(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("set");
}

#[tokio::test]
async fn verify_reads_a_read_only_copy() {
    let (mut node, parent) = node_with_items().await;
    // Killed, so that there is something to recover.
    node.kill();
    let copy = parent.path().join("copy");
    fs::create_dir(&copy).expect("made");
    for path in contents(node.data_dir()).into_keys() {
        let name = path.file_name().expect("a name");
        // A backup may omit it.
        if name != "LOCK" {
            fs::copy(&path, copy.join(name)).expect("copied");
            allow(&copy.join(name), 0o444);
        }
    }
    fs::write(copy.join("run-00000000000000ff"), b"cut short").expect("written");
    let before = contents(&copy);
    allow(parent.path(), 0o755);
    allow(&copy, 0o555);
    let output = as_a_reader(parent.path())
        .args(["verify", "--data-dir"])
        .arg(&copy)
        .output()
        .expect("ran");
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "1 tenant, 5 items: all counts agree\n",
        "{told}"
    );
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(contents(&copy), before, "nothing was written");
    allow(&copy, 0o755);
}

#[tokio::test]
async fn verify_leaves_a_writable_directory_unchanged() {
    let (mut node, _parent) = node_with_items().await;
    node.kill();
    let data_dir = node.data_dir().to_owned();
    let before = contents(&data_dir);
    let verified = run(&["verify", "--data-dir", &data_dir.display().to_string()]);
    assert_eq!(verified.stdout, "1 tenant, 5 items: all counts agree\n");
    assert_eq!(contents(&data_dir), before);
}

#[tokio::test]
async fn verify_lists_every_damaged_place() {
    let (mut node, _parent) = node_with_items().await;
    assert!(node.terminate().success());
    let data_dir = node.data_dir().to_owned();
    let mut files = fs::read_dir(&data_dir).expect("a directory").flatten();
    let run_file = files.find(|file| file.file_name().to_string_lossy().starts_with("run-"));
    let run_file = run_file.expect("a clean stop leaves a run").path();
    let mut bytes = fs::read(&run_file).expect("read");
    // The first block follows a header of the same size, and the filter precedes the footer.
    let block_at = 4096;
    let filter_end = bytes.len() - 56;
    bytes[block_at + 20] ^= 1;
    bytes[filter_end - 1] ^= 1;
    fs::write(&run_file, bytes).expect("written");
    let verified = run(&["verify", "--data-dir", &data_dir.display().to_string()]);
    assert_eq!(verified.status.code(), Some(1), "{}", verified.stderr);
    let place = format!("{} is damaged at byte {block_at}", run_file.display());
    assert!(verified.stdout.contains(&place), "{}", verified.stdout);
    assert!(verified.stdout.contains("it had 5 items, of tenants from"));
    let sum = "2 places are damaged; 5 of 5 items cannot be read";
    assert!(verified.stdout.contains(sum), "{}", verified.stdout);
}

#[tokio::test]
async fn salvage_keeps_what_can_be_read() {
    let (mut node, parent) = node_with_items().await;
    assert!(node.terminate().success());
    let mut node = Node::start_in(node.data_dir(), &[]);
    node.post(&items("b", 0, 3)).await;
    node.kill();
    let data_dir = node.data_dir().to_owned();
    let files = fs::read_dir(&data_dir).expect("a directory").flatten();
    for file in files.filter(|file| file.file_name().to_string_lossy().starts_with("run-")) {
        let mut bytes = fs::read(file.path()).expect("read");
        bytes[4096 + 20] ^= 1;
        fs::write(file.path(), bytes).expect("written");
    }
    let from = data_dir.display().to_string();
    let to = parent.path().join("salvaged");
    let to = to.display().to_string();
    let salvage = || run(&["salvage", "--data-dir", &from, "--to", &to]);
    let manifest = data_dir.join("MANIFEST");
    let intact = fs::read(&manifest).expect("read");
    fs::write(&manifest, &intact[1..]).expect("written");
    assert_eq!(salvage().status.code(), Some(1));
    assert!(!Path::new(&to).exists(), "it would refuse the next attempt");
    fs::write(&manifest, intact).expect("written");
    let before = contents(&data_dir);
    let salvaged = salvage();
    assert_eq!(salvaged.status.code(), Some(0), "{}", salvaged.stderr);
    let told = format!("{to} has 3 items of 1 tenant; 5 items could not be read.");
    assert!(salvaged.stdout.starts_with(&told), "{}", salvaged.stdout);
    let again = salvage();
    assert_eq!(again.status.code(), Some(1), "{}", again.stdout);
    assert_eq!(contents(&data_dir), before);
    let node = Node::start_in(Path::new(&to), &[]);
    assert_eq!((node.count("a").await, node.count("b").await), (0, 3));
}

/// The copy was made after the directory was created and before the store.
#[tokio::test]
async fn verify_makes_no_store() {
    let (mut node, parent) = node_with_items().await;
    node.kill();
    let identity = node.data_dir().join("IDENTITY");
    let empty = parent.path().join("empty");
    fs::create_dir(&empty).expect("made");
    fs::copy(identity, empty.join("IDENTITY")).expect("copied");
    let before = contents(&empty);
    let refused = run(&["verify", "--data-dir", &empty.display().to_string()]);
    assert_eq!(refused.status.code(), Some(1), "{}", refused.stdout);
    assert!(refused.stderr.contains("MANIFEST"), "{}", refused.stderr);
    assert_eq!(contents(&empty), before);
}

#[tokio::test]
async fn verify_reports_missing_read_permission() {
    let (mut node, parent) = node_with_items().await;
    node.kill();
    let closed = parent.path().join("closed");
    fs::create_dir(&closed).expect("made");
    fs::rename(node.data_dir(), closed.join("data")).expect("moved");
    allow(parent.path(), 0o755);
    let mut verify = as_a_reader(parent.path());
    for dir in [closed.clone(), closed.join("data")] {
        allow(&dir, 0o000);
        verify
            .args(["verify", "--data-dir"])
            .arg(closed.join("data"));
        let output = verify.output().expect("ran");
        let told = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{told}");
        assert!(told.contains("Permission denied"), "{told}");
        allow(&dir, 0o755);
        verify = as_a_reader(parent.path());
    }
}
