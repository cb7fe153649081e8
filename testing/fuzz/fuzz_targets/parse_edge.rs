//! Reads arbitrary bytes as what users send beside JSON: compressed bodies, query strings, files of
//! API keys, and files to load. Reading never panics, and what is accepted has one meaning.
//!
//! The first byte selects the kind of the rest.

#![cfg_attr(not(test), no_main)]

use headcount_http::fuzzing::{query, unpacked};
use headcount_import::{FileReadError, ImportOptions, Input, ReaderEvent, TimeFormat, TimeOptions};
use headcount_keys::keys_again;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// Maximum size of a decompressed body; small, so that inputs reach the limit.
const BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum number of events of a file, which may be compressed.
const EVENTS_MAX: usize = 10_000;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| run(input));

pub(crate) fn run(input: &[u8]) {
    let Some((&kind, bytes)) = input.split_first() else {
        return;
    };
    match kind % 5 {
        packing @ (0 | 1) => {
            if let Some(body) = unpacked(packing == 0, bytes, BODY_BYTES_MAX) {
                assert!(body.len() <= BODY_BYTES_MAX);
            }
        }
        2 => query_string(&String::from_utf8_lossy(bytes)),
        3 => {
            if let Some(again) = keys_again(bytes) {
                assert_eq!(keys_again(&again).as_ref(), Some(&again), "other keys");
            }
        }
        _ => file(bytes),
    }
}

fn query_string(raw: &str) {
    let Some(pairs) = query(raw) else {
        return;
    };
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let encoded = pairs
        .iter()
        .map(|(name, value)| format!("{}={}", encode(name), encode(value)));
    let again = encoded.collect::<Vec<_>>().join("&");
    assert_eq!(query(&again), Some(pairs), "other parameters");
}

/// What was read gives the same items when it is written as CSV.
fn file(bytes: &[u8]) {
    times(bytes);
    for no_header in [false, true] {
        let options = ImportOptions {
            no_header,
            id_column: no_header.then(|| "1".to_owned()),
            tenant_column: no_header.then(|| "2".to_owned()),
            ..ImportOptions::default()
        };
        let found = items(bytes, &options, EVENTS_MAX);
        // No item can be taken for this header, because none has a control character.
        let mut text = "\x01,tenant,row\n".to_owned();
        for item in &found {
            let [id, tenant] = item.each_ref().map(|field| field.replace('"', "\"\""));
            text += &format!("\"{id}\",\"{tenant}\",1\n");
        }
        let options = ImportOptions {
            id_column: Some("\x01".to_owned()),
            ..ImportOptions::default()
        };
        assert_eq!(items(text.as_bytes(), &options, usize::MAX), found);
    }
}

/// Each line is a time. Whatever it is, its row keeps its id and its tenant, or is invalid.
fn times(bytes: &[u8]) {
    let rows = String::from_utf8_lossy(bytes).replace(['"', '\r'], "");
    let rows = rows.lines().map(|time| format!("1,a,\"{time}\"\n"));
    let text = format!("id,tenant,at\n{}", rows.collect::<String>());
    for format in [None, TimeFormat::new("%d/%m/%Y %H:%M %Z").ok()] {
        let time = TimeOptions {
            column: "at".to_owned(),
            zone: None,
            format,
            suffix: None,
        };
        let options = ImportOptions {
            time: Some(time),
            ..ImportOptions::default()
        };
        let found = items(text.as_bytes(), &options, EVENTS_MAX);
        assert!(found.iter().all(|item| item == &["1", "a"]));
    }
}

fn items(bytes: &[u8], options: &ImportOptions, mut events_left: usize) -> Vec<[String; 2]> {
    let mut items = Vec::new();
    let input = Input {
        name: "-",
        bytes: Box::new(bytes),
        file: None,
    };
    let _ = headcount_import::read(input, None, &[], options, &mut |event| {
        if let ReaderEvent::Item { id, tenant, .. } = event {
            items.push([id, tenant].map(str::to_owned));
        }
        events_left = events_left.checked_sub(1).ok_or(FileReadError::Stopped)?;
        Ok(())
    });
    items
}
