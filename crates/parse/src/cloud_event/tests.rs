//! Tests of CloudEvents in all three modes.
//!
//! Invariant: each rule of an attribute, and of a header's encoding, has its case here.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::event_tests::{NOON, NOW, NOW_MS, events, faults, read, read_partly};
use crate::{Encoding, Invalid, Items, ParseError, parse_binary};

const ATTRIBUTES: [(&str, &str); 6] = [
    ("specversion", "1.0"),
    ("type", "request"),
    ("source", "/s"),
    ("id", "5"),
    ("subject", "a"),
    ("time", "2025-05-01T12:00:00Z"),
];

fn event() -> Value {
    ATTRIBUTES.into_iter().collect()
}

fn with(name: &str, value: Value) -> Result<Items, ParseError> {
    let mut event = event();
    event[name] = value;
    read(Encoding::CloudEvent, &event.to_string())
}

/// Parses the usual event from headers; those in `other` replace the ones of their names.
fn binary(other: &[(&str, &[u8])]) -> Result<Items, ParseError> {
    let usual = ATTRIBUTES.map(|(name, value)| (format!("ce-{name}"), value.as_bytes()));
    let usual = usual.iter().map(|(name, value)| (&**name, *value));
    let kept = usual.filter(|(name, _)| other.iter().all(|(other, _)| other != name));
    parse_binary(
        &mut kept.chain(other.iter().copied()),
        NOW_MS,
        Invalid::RefusesAll.into(),
    )
}

#[test]
fn data_and_other_attributes_are_ignored() {
    let expected = Ok(events(&[("a", "/s 5", NOON)]));
    assert_eq!(with("data", json!({"id": 6, "value": 7})), expected);
    assert_eq!(with("tenant", json!("b")), expected);
    assert_eq!(binary(&[("ce-other", b"%\xff"), ("id", b"6")]), expected);
}

#[test]
fn null_is_an_attribute_that_is_not_set() {
    assert_eq!(with("time", Value::Null), Ok(events(&[("a", "/s 5", NOW)])));
    assert_eq!(
        with("value", Value::Null),
        Ok(events(&[("a", "/s 5", NOON)]))
    );
    let missing = [
        "/specversion: specversion is missing",
        "/type: type is missing",
        "/source: source is missing",
        "/id: id is missing",
        "/subject: subject is missing: it names the tenant",
    ];
    assert_eq!(
        faults(read(Encoding::CloudEvent, r#"{"id":null}"#)),
        missing
    );
    let no_headers = parse_binary(&mut [].into_iter(), NOW_MS, Invalid::RefusesAll.into());
    assert_eq!(faults(no_headers), missing);
}

#[test]
fn an_error_names_its_attribute() {
    for (name, value, cause) in [
        ("specversion", json!("0.3"), "must be \"1.0\""),
        ("specversion", json!(1.0), "must be a string, not a number"),
        ("type", json!(""), "must not be empty"),
        ("type", json!([]), "must be a string, not an array"),
        ("source", json!(""), "must not be empty"),
        ("source", json!("/s 5"), "must not contain a space"),
        (
            "source",
            json!("/s\t5"),
            "must not contain control characters",
        ),
        ("id", json!(""), "must not be empty"),
        ("id", json!(5), "must be a string, not a number"),
        ("id", json!("\u{85}"), "must not contain control characters"),
        (
            "id",
            json!("é".repeat(510)),
            "and source must together have at most 511",
        ),
        ("subject", json!(".."), "must not be \".\" or \"..\""),
        ("subject", json!("a".repeat(257)), "must have at most 256"),
        ("time", json!(NOON), "must be a string, not a number"),
        (
            "time",
            json!("2025-05-01T12:00:00"),
            "must have a time of day and an offset",
        ),
        ("time", json!("1970-01-01T00:00:00Z"), "is before 1980"),
        ("value", json!(3), "is not supported"),
    ] {
        let faults = faults(with(name, value));
        let told = format!("/{name}: {name} {cause}");
        assert!(
            matches!(&*faults, [one] if one.starts_with(&told)),
            "{told}: {faults:?}"
        );
    }
    assert!(with("id", json!("é".repeat(509))).is_ok());
}

#[test]
fn an_attribute_occurs_once() {
    let twice = event().to_string().replacen('{', r#"{"id":null,"#, 1);
    let repeated = ["/id: id occurs more than once"];
    assert_eq!(faults(read(Encoding::CloudEvent, &twice)), repeated);
    assert_eq!(
        faults(binary(&[("ce-id", b"5"), ("ce-id", b"5")])),
        repeated
    );
}

#[test]
fn a_batch_is_an_array_and_an_event_is_not() {
    assert_eq!(read(Encoding::CloudEventBatch, "[]"), Ok(Items::default()));
    for (dated, body, told) in [
        (
            Encoding::CloudEvent,
            "\u{feff} []",
            "cloudevents-batch+json",
        ),
        (Encoding::CloudEventBatch, "\n{}", "cloudevents+json"),
        (
            Encoding::CloudEventBatch,
            "[[]]",
            "/0: must be a CloudEvent",
        ),
    ] {
        let faults = faults(read(dated, body));
        assert!(
            matches!(&*faults, [one] if one.contains(told)),
            "{faults:?}"
        );
    }
}

/// The id of the event before is still in the buffer.
#[test]
fn an_event_with_an_invalid_attribute_is_left_out_of_its_batch() {
    for name in [
        "specversion",
        "type",
        "source",
        "id",
        "subject",
        "time",
        "value",
    ] {
        let mut invalid = event();
        invalid[name] = json!("");
        let mut partly = read_partly(
            Encoding::CloudEventBatch,
            &json!([event(), invalid]).to_string(),
        );
        let pointers: Vec<_> = partly
            .left_out
            .drain(..)
            .map(|error| error.pointer)
            .collect();
        assert_eq!(pointers, [format!("/1/{name}")]);
        assert_eq!(partly, events(&[("a", "/s 5", NOON)]));
    }
}

#[test]
fn a_header_is_unquoted_and_decoded_once() {
    for (header, tenant) in [
        ("Euro%20%E2%82%AC%20%f0%9f%98%80", "Euro € 😀"),
        ("a b+c", "a b+c"),
        ("%2541", "%41"),
        ("%22a%22", "\"a\""),
        (r#"" a \"b\\ %41""#, r#" a "b\ A"#),
        (r"a\b", r"a\b"),
        (r#""a"\b"#, r"a\b"),
        ("é", "é"),
    ] {
        let parsed = binary(&[("ce-subject", header.as_bytes())]);
        assert_eq!(parsed, Ok(events(&[(tenant, "/s 5", NOON)])), "{header}");
    }
    for (header, cause) in [
        (&b"100%"[..], "write it as %25"),
        (b"%zz", "write it as %25"),
        (b"%C0%A0", "must be UTF-8"),
        (b"\xe9", "must be UTF-8"),
        (b"a\"b", "write it as %22"),
        (b"\"a\\", "write it as %22"),
        (b"a%20b", "must not contain a space"),
        (b"a%0Ab", "must not contain control characters"),
    ] {
        let faults = faults(binary(&[("ce-source", header)]));
        let is_told = |one: &str| one.starts_with("/source") && one.contains(cause);
        assert!(matches!(&*faults, [one] if is_told(one)), "{faults:?}");
    }
}

proptest! {
    #[test]
    fn an_event_is_the_same_in_every_mode(
        source in "[!-~é😀]{1,6}",
        id in "[ -~é😀]{1,6}",
        subject in "[ -~é😀]{3,6}",
    ) {
        let expected = Ok(events(&[(&subject, &format!("{source} {id}"), NOON)]));
        let own = [("ce-source", &source), ("ce-id", &id), ("ce-subject", &subject)];
        let mut event = event();
        for (header, value) in own {
            event[&header[3..]] = json!(value);
        }
        prop_assert_eq!(&read(Encoding::CloudEvent, &event.to_string()), &expected);
        prop_assert_eq!(&read(Encoding::CloudEventBatch, &format!("[{event}]")), &expected);
        let encoded = own.map(|(header, value)| {
            (header, utf8_percent_encode(value, NON_ALPHANUMERIC).to_string())
        });
        let headers = encoded.each_ref().map(|(header, value)| (*header, value.as_bytes()));
        prop_assert_eq!(&binary(&headers), &expected);
    }
}
