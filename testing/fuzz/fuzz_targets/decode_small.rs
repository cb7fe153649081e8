//! Decodes arbitrary bytes as tokens, announcements, identities of data directories, names,
//! backups, generations, entries of the spends' journal and signatures: decoding never panics, and
//! a decoded value is unchanged after it is encoded and decoded again.
//!
//! The first byte selects the kind of the rest. A kind with a checksum is also tried with the
//! checksum corrected.

#![cfg_attr(not(test), no_main)]

use data_encoding::BASE64URL_NOPAD;
use headcount_auth::{Asker, ClusterSecret, RequestHead, SCHEME, Verifier};
use headcount_log_amqp::fuzzing::{
    announcement_again, division_again, generation_again, journal_entry_again,
};
use headcount_model::{TenantName, check_item_id};
use headcount_replication::{CounterName, Token};
use headcount_store::data_dir::Identity;
use headcount_store::disk::BackupCheck;
use headcount_store::disk::fuzzing::backup_index_again;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| run(input));

pub(crate) fn run(input: &[u8]) {
    let Some((&kind, bytes)) = input.split_first() else {
        return;
    };
    let summed = [bytes, &crc32fast::hash(bytes).to_le_bytes()].concat();
    match kind % 7 {
        0 => {
            token(&String::from_utf8_lossy(bytes));
            token(&BASE64URL_NOPAD.encode(&summed));
        }
        1 => {
            if let Some(again) = announcement_again(bytes) {
                assert_eq!(announcement_again(&again), Some(again.clone()));
            }
            if let Some(again) = division_again(bytes) {
                assert_eq!(division_again(&again), Some(again.clone()));
            }
        }
        2 => {
            for bytes in [bytes, &summed] {
                if let Some(again) = Identity::again(bytes) {
                    assert_eq!(again, bytes, "two forms of one identity");
                }
            }
        }
        3 => names(&String::from_utf8_lossy(bytes)),
        6 => signatures(bytes),
        5 => backup(bytes, &summed),
        _ => {
            for bytes in [bytes, &summed] {
                if let Some(again) = generation_again(bytes) {
                    assert_eq!(again, bytes, "two forms of one generation");
                }
                if let Some(again) = journal_entry_again(bytes) {
                    assert_eq!(again, bytes, "two forms of one entry");
                }
            }
        }
    }
}

fn token(text: &str) {
    if let Ok(token) = Token::decode(text) {
        assert_eq!(token.to_string(), text, "two forms of one token");
        let _ = token.requirement();
    }
}

/// The index of a backup, its origin, and a whole stream.
fn backup(bytes: &[u8], summed: &[u8]) {
    for bytes in [bytes, summed] {
        if let Some(again) = backup_index_again(bytes) {
            assert_eq!(again, bytes, "two forms of one index");
        }
        if let Some((file, _)) = headcount_store::origin::split(bytes) {
            assert!(file.origin.partition.0 < file.origin.partitioning.count());
        }
        let mut check = BackupCheck::default();
        let _ = check.push(bytes).and_then(|()| check.finish());
    }
}

/// The headers between nodes. Without the secret none is accepted, also with the right challenge.
fn signatures(bytes: &[u8]) {
    let secret = ClusterSecret::new("the-secret-of-the-cluster").expect("valid");
    let node = Verifier::new(secret.clone(), 7);
    let asker = Asker::new(secret, 1);
    let request = RequestHead {
        method: "GET",
        target: "/",
        counter: b"",
        body: bytes,
    };
    let challenge = BASE64URL_NOPAD
        .decode(&node.challenge().as_bytes()[SCHEME.len() + 1..])
        .expect("a challenge");
    let (before, after) = bytes.split_at(bytes.len().min(16));
    let header = |bytes: &[u8]| format!("{SCHEME} {}", BASE64URL_NOPAD.encode(bytes)).into_bytes();
    for given in [
        bytes,
        &header(bytes),
        &header(&[before, &challenge, after].concat()),
    ] {
        assert!(node.verify(given, &request).is_err());
        asker.learn(given, 2);
        assert!(!asker.sign(&request).1.is_answered(given, 200, Some(given)));
    }
}

fn names(text: &str) {
    let _ = check_item_id(text);
    if let Ok(name) = TenantName::new(text) {
        assert_eq!(name.as_str(), text);
    }
    if let Some(name) = CounterName::new(text) {
        assert_eq!(name.as_str(), text);
    }
}
