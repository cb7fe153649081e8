//! Tests of the file with keys.
//!
//! Invariant: see the [module above](super).

use std::os::unix::fs::PermissionsExt;

use proptest::prelude::*;

use super::*;
use crate::key::{NewKey, Scope};
use headcount_model::TenantName;

fn key(name: &str) -> AccessKey {
    let new = NewKey {
        name: name.into(),
        scopes: vec![Scope::Read],
        tenants: vec![TenantName::new("a").expect("a name")],
        ..NewKey::default()
    };
    new.make().expect("a key").0
}

#[test]
fn keys_are_added_and_revoked_by_name() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = KeyFile::new(dir.path().join("new/KEYS"));
    assert!(matches!(file.read(), Ok(None)));
    assert!(matches!(file.revision(), Ok(None)));
    let (one, two) = (key("one"), key("two"));
    file.add(one.clone()).expect("added");
    let first = file.revision().expect("there");
    file.add(two.clone()).expect("added");
    assert_ne!(file.revision().expect("there"), first);
    assert!(matches!(file.add(key("one")), Err(KeyFileError::Taken(_))));
    assert_eq!(file.read().expect("read"), Some(vec![one, two.clone()]));
    assert_eq!(file.revoke("one").expect("revoked"), 1);
    assert!(matches!(file.revoke("one"), Err(KeyFileError::Unknown(_))));
    assert_eq!(file.read().expect("read"), Some(vec![two]));
}

#[test]
fn a_change_leaves_files_with_similar_names_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    let files = ["tmp", "prod", "stage"].map(|name| {
        let file = KeyFile::new(dir.path().join(format!("keys.{name}")));
        let key = key(name);
        file.add(key.clone()).expect("added");
        (file, key)
    });
    for (file, key) in files {
        assert_eq!(file.read().expect("read"), Some(vec![key]));
    }
}

/// A service with another user continues to read the file, by whatever path.
#[test]
fn a_change_keeps_who_can_read_the_file_and_links_to_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = KeyFile::new(dir.path().join("KEYS"));
    file.add(key("one")).expect("added");
    let mode = |path: &Path| fs::metadata(path).expect("there").permissions().mode() & 0o777;
    assert_eq!(mode(file.path()), 0o600);
    fs::set_permissions(file.path(), fs::Permissions::from_mode(0o640)).expect("changed");
    let link = KeyFile::new(dir.path().join("link"));
    std::os::unix::fs::symlink(file.path(), link.path()).expect("linked");
    link.add(key("two")).expect("added");
    assert_eq!(mode(file.path()), 0o640);
    assert_eq!(file.read().expect("read").map(|keys| keys.len()), Some(2));
    assert!(link.path().is_symlink());
}

#[test]
fn a_full_file_takes_no_key_and_gives_up_old_ones() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = KeyFile::new(dir.path().join("KEYS"));
    let some = key("some");
    let fill = |keys: &mut Vec<AccessKey>| {
        keys.extend((0..KEYS_MAX).map(|number| AccessKey {
            name: number.to_string(),
            ..some.clone()
        }));
        Ok(())
    };
    file.change(fill).expect("filled");
    assert!(matches!(file.add(key("more")), Err(KeyFileError::Full)));
    assert_eq!(file.revoke("7").expect("revoked"), KEYS_MAX - 1);
    file.add(key("more")).expect("added");
}

#[test]
fn changes_at_the_same_time_are_all_kept() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = KeyFile::new(dir.path().join("KEYS"));
    std::thread::scope(|scope| {
        for number in 0..16 {
            let file = &file;
            scope.spawn(move || file.add(key(&format!("k{number}"))).expect("added"));
        }
    });
    assert_eq!(file.read().expect("read").map(|keys| keys.len()), Some(16));
}

#[test]
fn nothing_of_a_damaged_or_later_file_is_used() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = KeyFile::new(dir.path().join("KEYS"));
    file.add(key("one")).expect("added");
    let text = fs::read_to_string(file.path()).expect("read");
    for (from, to) in [
        ("\"version\": 1", "\"version\": 2"),
        ("\"read\"", "\"reed\""),
        ("\"one\"", "\"one two\""),
        ("\"tenants\"", "\"tenant\""),
        ("}", ""),
    ] {
        fs::write(file.path(), text.replacen(from, to, 1)).expect("written");
        assert!(
            matches!(file.read(), Err(KeyFileError::Content { .. })),
            "{to}"
        );
        assert!(file.add(key("two")).is_err(), "{to}");
    }
}

proptest! {
    #[test]
    fn any_bytes_are_read_without_a_panic(bytes: Vec<u8>) {
        let dir = tempfile::tempdir().expect("a directory");
        let file = KeyFile::new(dir.path().join("KEYS"));
        fs::write(file.path(), bytes).expect("written");
        let _ = file.read();
    }
}
