//! Readings in their own fields, in fields that the URL names, and as CloudEvents.
//!
//! Invariant: a test states the whole version that it expects.

use super::tests::{JSON, NDJSON};
use super::*;
use headcount_model::ItemHash;

const NOW_MS: u64 = 1_750_000_000_123;

fn paths(named: &[(&str, &str)]) -> Vec<(String, String)> {
    Vec::from_iter(
        named
            .iter()
            .map(|(name, path)| ((*name).to_owned(), (*path).to_owned())),
    )
}

fn parsed(mapping: &Mapping, encoding: Encoding, body: &str) -> Result<Items, ParseError> {
    let spec = BodySpec {
        mapping: Some(Box::new(mapping.clone())),
        ..BodySpec::new(PostKind::Readings, encoding, 100_000)
    };
    parse(&spec, body.as_bytes(), NOW_MS, Invalid::RefusesAll.into())
}

/// The text of the only version, or the pointer and the detail of the first error.
fn shown(parsed: Result<Items, ParseError>) -> String {
    match parsed {
        Ok(items) => items
            .tenants
            .readings()
            .get(0)
            .1
            .version()
            .as_str()
            .to_owned(),
        Err(ParseError::Invalid(errors)) => format!("{} {}", errors[0].pointer, errors[0].detail),
        Err(other) => other.to_string(),
    }
}

fn own(fields: &str) -> String {
    let body = format!(r#"{{"tenant":"t","id":1,{fields}}}"#);
    shown(parsed(&Mapping::default(), JSON, &body))
}

#[test]
fn a_reading_has_one_version_however_it_is_written() {
    for (fields, version) in [
        (
            r#""values":{"b":"1.50","a":2e1,"c":null}"#,
            "a,b///0,1750000000123,20,1.5",
        ),
        (
            r#""values":{"a":9007199254740993},"revision":null"#,
            "a///0,1750000000123,9007199254740993",
        ),
        (
            r#""values":{"\u0061":"\u0031"},"time":1746100800.0129,"revision":"7""#,
            "a///7,1746100800012,1",
        ),
        (
            r#""values":{"a":-0},"dimensions":{"z":true,"y":-7,"x":"","w":null,"v":"a/\n"}"#,
            "a/v,y,z/\u{3}a/\n\u{2}-7\u{4}true/0,1750000000123,0",
        ),
    ] {
        assert_eq!(own(fields), version);
    }
}

fn many(count: usize) -> String {
    Vec::from_iter((0..count).map(|at| format!(r#""n{at}":1"#))).join(",")
}

fn are_refused(cases: &[(String, &str)]) {
    for (fields, error) in cases {
        assert!(own(fields).starts_with(error), "{fields}: {}", own(fields));
    }
}

#[test]
fn other_values_are_refused_with_their_place_and_cause() {
    are_refused(&[
        (
            r#""time":1746100800"#.to_owned(),
            "/values values must have 1 to 16",
        ),
        (
            r#""values":{"a":null}"#.to_owned(),
            "/values values must have 1 to 16",
        ),
        (
            format!(r#""values":{{{}}}"#, many(17)),
            "/values values must have 1 to 16",
        ),
        (
            r#""values":[1]"#.to_owned(),
            "/values values must be an object",
        ),
        (
            r#""values":{"a":1,"a":1}"#.to_owned(),
            "/values values must not have a name twice",
        ),
        (
            r#""values":{"a":"1,5"}"#.to_owned(),
            "/values/a values.a must be a number like",
        ),
        (
            r#""values":{"a":true}"#.to_owned(),
            "/values/a values.a must be a number, not a boolean",
        ),
        (
            r#""values":{"a":1e20}"#.to_owned(),
            "/values/a values.a must be above -10^20",
        ),
        (
            r#""values":{"a/b":1}"#.to_owned(),
            "/values/a~1b values.a/b must have a name of",
        ),
        (
            r#""values":{"\ud800":1}"#.to_owned(),
            "/values/ values. must have a name of",
        ),
    ]);
}

#[test]
fn anything_else_is_refused_with_its_place_and_cause() {
    let with = |rest: &str| format!(r#""values":{{"a":1}},{rest}"#);
    are_refused(&[
        (
            with(r#""values":{"b":1}"#),
            "/values values occurs more than once",
        ),
        (
            with(r#""dimension":{}"#),
            "/dimension dimension is not a field of a reading",
        ),
        (
            with(r#""dimensions":{"d":1.5}"#),
            "/dimensions/d dimensions.d must be a string",
        ),
        (
            with(r#""dimensions":{"d":"\u0000"}"#),
            "/dimensions/d dimensions.d must have at most",
        ),
        (
            with(r#""dimensions":{"d":1,"d":2}"#),
            "/dimensions dimensions must not have a name",
        ),
        (
            with(&format!(r#""dimensions":{{{}}}"#, many(9))),
            "/dimensions dimensions must have at",
        ),
        (
            with(r#""revision":1"#),
            "/time time is missing: a revision above 0",
        ),
        (
            with(r#""revision":-1"#),
            "/revision revision must be a whole number",
        ),
        (
            with(r#""revision":9223372036854775808"#),
            "/revision revision must be a whole number",
        ),
        (
            with(r#""time":null"#),
            "/time time must be a string or a number",
        ),
        (
            with(r#""specversion":"1.0""#),
            "/specversion specversion marks a CloudEvent",
        ),
    ]);
}

#[test]
fn a_cloud_event_is_the_same_reading_in_every_mode() {
    let mapping = Mapping {
        values: paths(&[("tokens", "data.usage.total"), ("absent", "data.none")]),
        dimensions: Some(paths(&[("tier", "data.tier"), ("type", "type")])),
        revision_field: None,
    };
    let attributes = [
        ("specversion", "1.0"),
        ("type", "chat"),
        ("source", "api"),
        ("id", "1"),
        ("subject", "t"),
        ("time", "2025-05-01T12:00:00.5Z"),
        ("revision", "3"),
    ];
    let data = r#"{"usage":{"total":8},"tier":2}"#;
    let members = attributes
        .map(|(name, text)| format!(r#""{name}":"{text}","#))
        .concat();
    let event = format!(r#"{{{members}"value":1,"data":{data}}}"#);
    let items = parsed(&mapping, Encoding::CloudEvent, &event).expect("valid");
    assert_eq!(
        items.tenants.readings().get(0).1.hash,
        ItemHash::of_id("api 1")
    );
    assert_eq!(
        shown(Ok(items.clone())),
        "tokens/tier,type/\u{1}2\u{4}chat/3,1746100800500,8"
    );
    assert_eq!(
        parsed(&mapping, Encoding::CloudEventBatch, &format!("[{event}]")),
        Ok(items.clone())
    );
    let headers = attributes.map(|(name, text)| (format!("ce-{name}"), text.as_bytes()));
    let binary = |body: &str| {
        let mut headers = headers.iter().map(|(name, value)| (&**name, *value));
        parsed(
            &mapping,
            Encoding::CloudEvent,
            &structured(&mut headers, body.as_bytes())?,
        )
    };
    assert_eq!(binary(data), Ok(items));
    assert!(shown(binary("")).ends_with("data.usage.total is missing, as are all other values"));
    assert!(matches!(
        binary(r#"{},"id":"2""#),
        Err(ParseError::Malformed { .. })
    ));
}

#[test]
fn names_from_the_url_do_not_multiply_a_body_without_limit() {
    let mapping = Mapping {
        values: Vec::from_iter((0..16).map(|at| (format!("{at:064}"), "v".to_owned()))),
        ..Mapping::default()
    };
    let body = "{\"tenant\":\"t\",\"id\":1,\"v\":1}\n".repeat(3_000);
    let refused = parsed(&mapping, NDJSON, &body);
    assert!(
        matches!(refused, Err(ParseError::TooMany(2_000..3_000))),
        "{refused:?}"
    );
}

#[test]
fn an_empty_array_is_no_dimensions() {
    let with = |dimensions| own(&format!(r#""values":{{"a":1}},"dimensions":{dimensions}"#));
    assert_eq!([with("[]"), with("[\n ]")], [with("{}"), with("{}")]);
    assert!(with("[1]").starts_with("/dimensions dimensions must be an object"));
    assert!(own(r#""values":[]"#).starts_with("/values values must have 1 to 16"));
    assert!(own(r#""Values":{"a":1}"#).ends_with("in lower case"));
}

#[test]
fn the_offset_before_a_zone_in_brackets_fixes_the_time() {
    let at = |time| own(&format!(r#""values":{{"a":1}},"time":"{time}""#));
    for time in [
        "2025-05-01T14:00:00.25+02:00[Europe/Berlin]",
        "2025-05-01T12:00:00.250Z[Asia/Tokyo][u-ca=japanese]",
        "2025-05-01T14:00:00.25+02:00[GMT+02:00]",
    ] {
        assert_eq!(at(time), "a///0,1746100800250,1");
    }
    assert!(at("2025-05-01T14:00[Europe/Berlin]").contains("an offset"));
    for time in [
        "1746100800[UTC]",
        "2025-05-01T12:00Z[]",
        "2025-05-01T12:00Z]",
    ] {
        assert!(at(time).starts_with("/time time must be like"), "{time}");
    }
}
