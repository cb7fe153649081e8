//! Parses arbitrary bytes as events in every format, and their lines as headers of a CloudEvent:
//! parsing never panics, and each event is either kept with a valid time or named in an error.

#![cfg_attr(not(test), no_main)]

use std::collections::BTreeSet;

use headcount_model::{GroupName, PostKind};
use headcount_parse::{
    BodyFormat, BodySpec, Encoding, FieldNames, Invalid, Items, ParseError, parse, parse_binary,
};

/// Maximum number of events in a body; small, so that inputs reach the limit.
const ITEMS_MAX: usize = 100;

/// The present Unix time.
const NOW: i64 = 1_750_000_000;
const NOW_MS: u64 = 1_000 * NOW as u64;

/// The times that events may have: from 1980 until a day ahead.
const TIMES: std::ops::RangeInclusive<i64> = 315_532_800..=NOW + 24 * 60 * 60;

/// Parses completely and partially. Returns the number of elements, valid or not.
fn check(parse: impl Fn(Invalid<'_>) -> Result<Items, ParseError>) -> Option<usize> {
    let whole = parse(Invalid::RefusesAll);
    let partly = parse(Invalid::IsLeftOut(&mut |_| true));
    if whole.is_ok() {
        assert_eq!(whole, partly, "all are valid");
    }
    let events = partly.ok()?;
    assert_eq!(events.tenants.len(), events.count);
    for group in events.tenants.groups() {
        assert!(GroupName::new(group.tenant.as_str()).is_ok());
        let quarter = group.tenant.quarter().expect("an event has a time");
        assert!(TIMES.contains(&quarter.start_seconds()));
    }
    Some(elements(&events))
}

fn elements(items: &Items) -> usize {
    let invalid: BTreeSet<usize> = items.left_out.iter().map(|error| error.index).collect();
    items.count + invalid.len()
}

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| run(input));

pub(crate) fn run(body: &[u8]) {
    let read = |spec: BodySpec| check(|invalid| parse(&spec, body, NOW_MS, invalid.into()));
    let events = |encoding| BodySpec::new(PostKind::Events, encoding, ITEMS_MAX);
    let names = Box::new(FieldNames {
        id_field: Some("data.id".to_owned()),
        time_field: Some("time".to_owned()),
        ..FieldNames::default()
    });
    for format in [BodyFormat::Json, BodyFormat::Ndjson] {
        let plain = Encoding::Plain(format);
        let mut spec = BodySpec::new(PostKind::Items, plain, ITEMS_MAX);
        let items = parse(&spec, body, 0, Invalid::IsLeftOut(&mut |_| true).into());
        let expected = items.ok().as_ref().map(elements);
        spec.dates_items = true;
        assert_eq!(read(spec), expected);
        assert_eq!(read(events(plain)), expected);
        let mut named = events(plain);
        named.names = Some(names.clone());
        assert_eq!(read(named), expected);
        if format == BodyFormat::Json {
            let one = read(events(Encoding::CloudEvent));
            assert_eq!(one.or(read(events(Encoding::CloudEventBatch))), expected);
        }
    }
    let headers = body.split(|byte| *byte == b'\n').filter_map(|line| {
        let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        Some((std::str::from_utf8(name).ok()?, &value[1..]))
    });
    let binary = check(|invalid| parse_binary(&mut headers.clone(), NOW_MS, invalid.into()));
    assert_eq!(binary, Some(1));
}
