//! Tests of events, and of items that are dated.
//!
//! Invariant: each rule of `time` has its case here.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::tests::{JSON, NDJSON};
use super::*;
use headcount_model::{ItemHash, Quarter, TenantItems, TenantName};

/// 2025-05-01T12:00:00Z.
pub(super) const NOON: i64 = 1_746_100_800;
/// The present time of the tests.
pub(super) const NOW: i64 = NOON + 30 * DAY + 899;
const DAY: i64 = 24 * 60 * 60;

pub(super) const NOW_MS: u64 = 1_000 * NOW as u64;

pub(super) fn of_events(encoding: Encoding) -> BodySpec {
    BodySpec::new(PostKind::Events, encoding, 1_000)
}

pub(super) fn of_dated_items() -> BodySpec {
    BodySpec {
        dates_items: true,
        ..BodySpec::new(PostKind::Items, JSON, 1_000)
    }
}

pub(super) fn read_as(spec: &BodySpec, body: &str) -> Result<Items, ParseError> {
    parse(spec, body.as_bytes(), NOW_MS, Invalid::RefusesAll.into())
}

pub(super) fn read(encoding: Encoding, body: &str) -> Result<Items, ParseError> {
    read_as(&of_events(encoding), body)
}

pub(super) fn read_partly(encoding: Encoding, body: &str) -> Items {
    let invalid = Invalid::IsLeftOut(&mut |_| true);
    parse(
        &of_events(encoding),
        body.as_bytes(),
        NOW_MS,
        invalid.into(),
    )
    .expect("JSON")
}

/// The naive model: a group for each event of tenant, id and time, left to `GroupedItems` to join.
pub(super) fn events(events: &[(&str, &str, i64)]) -> Items {
    let group = |&(tenant, id, seconds): &(&str, &str, i64)| TenantItems {
        tenant: (TenantName::new(tenant).expect("valid")).sightings(Quarter::nearest(seconds)),
        hashes: [ItemHash::of_id(id)].into(),
    };
    Items {
        tenants: events.iter().map(group).collect::<Vec<_>>().into(),
        count: events.len(),
        ..Items::default()
    }
}

/// Pointer and detail of each error.
pub(super) fn faults(parsed: Result<Items, ParseError>) -> Vec<String> {
    let Err(ParseError::Invalid(errors)) = parsed else {
        panic!("expected invalid items, got {parsed:?}");
    };
    let told = |error: ItemError| format!("{}: {}", error.pointer, error.detail);
    errors.into_iter().map(told).collect()
}

fn at(time: &str) -> Result<Items, ParseError> {
    read(JSON, &format!(r#"{{"id":5,"time": {time} ,"tenant":"a"}}"#))
}

#[test]
fn a_time_has_many_spellings() {
    for time in [
        r#""2025-05-01T12:00:00Z""#,
        r#""2025-05-01T12:14:59.999999999Z""#,
        r#""2025-05-01 14:00:00+02""#,
        r#""2025-05-01T14:00:00\u002B02:00""#,
        "1746100800",
        "1746101699.9999999999",
        "1746100800000",
        "1746100800000000",
        "1746101699999999999",
        "1.7461008e9",
        r#""1746100800""#,
        r#""1746100800.25""#,
        r#""1746100800000000000""#,
    ] {
        assert_eq!(at(time), Ok(events(&[("a", "5", NOON)])), "{time}");
    }
}

#[test]
fn an_event_without_a_time_gets_the_current_time() {
    let event = r#"{"id":"5","tenant":"a","signup_date":1746100800,"data":{"time":1,"value":2}}"#;
    assert_eq!(read(JSON, event), Ok(events(&[("a", "5", NOW)])));
}

#[test]
fn a_time_may_be_from_1980_on_and_a_day_ahead() {
    for (seconds, beyond) in [(315_532_800, -1), (NOW + DAY, 1)] {
        assert_eq!(at(&seconds.to_string()), Ok(events(&[("a", "5", seconds)])));
        assert_eq!(faults(at(&(seconds + beyond).to_string())).len(), 1);
    }
}

#[test]
fn a_time_that_is_not_certain_is_refused_with_its_cause() {
    for (time, cause) in [
        (r#""yesterday""#, "must be like 2025-05-01T12:00:00Z"),
        (r#""03/04/2025""#, "must be like"),
        (r#""03.04.2025""#, "must be like"),
        (r#""""#, "must be like"),
        (r#""\ud800""#, "must be like"),
        (
            r#""2025-05-01T12:00:00""#,
            "must have a time of day and an offset",
        ),
        (r#""2025-05-01""#, "must have a time of day and an offset"),
        (r#""2025-02-30T12:00:00Z""#, "names a day"),
        (r#""2999-01-01T00:00:00Z""#, "is more than a day ahead"),
        (r#""20250501120000""#, "is more than a day ahead"),
        ("1e999", "is more than a day ahead"),
        (r#""20250501""#, "is before 1980"),
        (r#""0001-01-01T00:00:00Z""#, "is before 1980"),
        ("2025", "is before 1980"),
        ("0", "is before 1980"),
        ("-1746100800", "is before 1980"),
        (
            "null",
            "must be a string or a number, not null; leave it out",
        ),
        ("true", "must be a string or a number, not a boolean"),
        (
            r#"{"seconds":1}"#,
            "must be a string or a number, not an object",
        ),
        (r#"1746100800,"time":1746100801"#, "occurs more than once"),
    ] {
        let faults = faults(at(time));
        let is_told = matches!(&*faults, [one] if one.starts_with(&format!("/time: time {cause}")));
        assert!(is_told, "{time}: {faults:?}");
    }
}

#[test]
fn a_value_is_refused_and_all_errors_of_an_event_are_named() {
    let body = r#"[{"id":1,"tenant":"a"},{"value":null,"time":[],"tenant":""},7]"#;
    let faults = faults(read(JSON, body));
    let pointers: Vec<_> = faults
        .iter()
        .filter_map(|fault| fault.split(':').next())
        .collect();
    assert_eq!(
        pointers,
        ["/1/id", "/1/tenant", "/1/time", "/1/value", "/2"]
    );
    assert!(faults[3].contains("nothing is summed"), "{faults:?}");
}

#[test]
fn a_cloud_event_is_not_taken_for_a_plain_one() {
    let event = r#"{"specversion":"1.0","source":"/s","id":"5","subject":"a","tenant":"b"}"#;
    for dated in [JSON, NDJSON] {
        let faults = faults(read(dated, event));
        let is_told = matches!(&*faults, [one] if one.contains("application/cloudevents+json"));
        assert!(is_told, "{faults:?}");
    }
}

#[test]
fn a_body_that_is_read_twice_has_each_event_once() {
    let body = r#"[{"id":1,"tenant":"a"},{"\ud800":0,"id":2,"tenant":"b","time":1746100800}]"#;
    let expected = events(&[("a", "1", NOW), ("b", "2", NOON)]);
    assert_eq!(read(JSON, body), Ok(expected));
}

#[test]
fn dated_items_always_get_the_current_time() {
    let body = r#"[{"id":1,"tenant":"b","time":1746100800},{"id":2,"tenant":"a","value":3},
        {"id":3,"tenant":"b","time":"yesterday","specversion":"1.0"}]"#;
    let expected = events(&[("b", "1", NOW), ("a", "2", NOW), ("b", "3", NOW)]);
    assert_eq!(read_as(&of_dated_items(), body), Ok(expected));
}

/// Tenant, id and time. One name is the beginning of another, and one is too long to be inline.
fn event() -> impl Strategy<Value = (String, String, i64)> {
    ("a|a b|é|long{20}", "[0-9]", NOON..NOON + 3_600)
}

fn borrowed(events: &[(String, String, i64)]) -> Vec<(&str, &str, i64)> {
    let each = events.iter();
    each.map(|(tenant, id, time)| (&**tenant, &**id, *time))
        .collect()
}

proptest! {
    #[test]
    fn events_in_any_order_are_grouped_as_by_the_model(
        sent in prop::collection::vec(event(), 0..60),
    ) {
        let to_json = |(tenant, id, time): &_| json!({"id": id, "tenant": tenant, "time": time});
        let objects: Vec<Value> = sent.iter().map(to_json).collect();
        let lines: String = objects.iter().map(|object| format!("{object}\n")).collect();
        let expected = Ok(events(&borrowed(&sent)));
        prop_assert_eq!(&read(JSON, &json!(objects).to_string()), &expected);
        prop_assert_eq!(&read(NDJSON, &lines), &expected);
    }

    #[test]
    fn exactly_the_invalid_events_are_left_out(
        sent in prop::collection::vec((event(), 0..6), 0..30),
    ) {
        let spoiled = [("time", json!(null)), ("value", json!(1)), ("id", json!(""))];
        let mut objects = Vec::new();
        let mut valid = Vec::new();
        let mut invalid = Vec::new();
        for (index, (event, fault)) in sent.into_iter().enumerate() {
            let mut object = json!({"tenant": event.0, "id": event.1, "time": event.2});
            match spoiled.get(fault as usize) {
                Some((name, value)) => {
                    object[name] = value.clone();
                    invalid.push(format!("/{index}/{name}"));
                }
                None => valid.push(event),
            }
            objects.push(object);
        }
        let mut partly = read_partly(JSON, &json!(objects).to_string());
        let pointers: Vec<_> = partly.left_out.drain(..).map(|error| error.pointer).collect();
        prop_assert_eq!(pointers, invalid);
        prop_assert_eq!(partly, events(&borrowed(&valid)));
    }
}
