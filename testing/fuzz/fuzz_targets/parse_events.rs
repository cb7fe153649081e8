//! Parses arbitrary bytes as events in every format, and their lines as headers of a CloudEvent:
//! parsing never panics, and each event is either kept with a valid time or named in an error.

#![cfg_attr(not(test), no_main)]

use std::collections::BTreeSet;

use headcount_model::{GroupName, item_count};
use headcount_parse::{
    Dated, Format, Invalid, Items, Layout, ParseError, Timing, parse, parse_binary, parse_dated,
    parse_named,
};

/// Maximum number of events in a body; small, so that inputs reach the limit.
const ITEMS_MAX: usize = 100;

/// The present Unix time.
const NOW: i64 = 1_750_000_000;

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
    assert_eq!(item_count(&events.tenants), events.count);
    for group in events.tenants.iter() {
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
    let read = |dated| check(|invalid| parse_dated(dated, NOW, body, ITEMS_MAX, invalid));
    let layout = Layout {
        id_field: Some("data.id".to_owned()),
        time_field: Some("time".to_owned()),
        ..Layout::default()
    };
    for format in [Format::Json, Format::Ndjson] {
        let items = parse(format, body, ITEMS_MAX, Invalid::IsLeftOut(&mut |_| true));
        let expected = items.ok().as_ref().map(elements);
        assert_eq!(read(Dated::Items(format)), expected);
        assert_eq!(read(Dated::Events(format)), expected);
        let named = (&layout, Timing::Own(NOW));
        let read_named =
            |invalid: Invalid<'_>| parse_named(named, format, body, ITEMS_MAX, invalid.into());
        assert_eq!(check(read_named), expected);
        if format == Format::Json {
            let cloud_events = read(Dated::CloudEvent).or(read(Dated::CloudEventBatch));
            assert_eq!(cloud_events, expected);
        }
    }
    let headers = body.split(|byte| *byte == b'\n').filter_map(|line| {
        let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        Some((std::str::from_utf8(name).ok()?, &value[1..]))
    });
    let binary = check(|invalid| parse_binary(&mut headers.clone(), NOW, invalid));
    assert_eq!(binary, Some(1));
}
