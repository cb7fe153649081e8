//! Tests of fields that the URL names, and of findings.
//!
//! Invariant: each rule of docs/guides/shippers.md about fields has its case here.

use proptest::prelude::*;
use serde_json::json;

use super::event_tests::{NOON, NOW, NOW_MS, events, faults, of_dated_items, of_events, read_as};
use super::tests::{JSON, NDJSON};
use super::*;
use headcount_calendar::zone;
use headcount_model::TenantName;

fn paths(id: &str, tenant: &str, time: &str) -> FieldNames {
    let path = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    FieldNames {
        id_field: path(id),
        tenant_field: path(tenant),
        time_field: path(time),
        ..FieldNames::default()
    }
}

fn of_tenant(names: FieldNames) -> FieldNames {
    let tenant = TenantName::new("a").ok();
    FieldNames { tenant, ..names }
}

fn of_named_events(names: &FieldNames) -> BodySpec {
    BodySpec {
        names: Some(Box::new(names.clone())),
        ..of_events(JSON)
    }
}

fn read(names: &FieldNames, body: &str) -> Result<Items, ParseError> {
    read_as(&of_named_events(names), body)
}

/// What parsing finds, if invalid items refuse the body or not.
fn found(partial: bool, spec: &BodySpec, body: &str) -> Findings {
    let mut findings = Findings::default();
    let mut room = |_| true;
    let invalid = if partial {
        Invalid::IsLeftOut(&mut room)
    } else {
        Invalid::RefusesAll
    };
    let rules = Rules {
        findings: Some(&mut findings),
        ..invalid.into()
    };
    let _ = parse(spec, body.as_bytes(), NOW_MS, rules);
    findings
}

fn found_in(spec: &BodySpec, body: &str) -> Findings {
    found(true, spec, body)
}

#[test]
fn a_path_leads_into_objects_and_a_field_of_that_very_name_wins() {
    let names = paths("user.id", "user.org.name", "@t");
    for user in [
        r#""user":{"id":7,"org":{"name":"a"}}"#,
        r#""user.id":"7","user.org.name":"a""#,
        r#""user.org":{"name":"a"},"user":{"\ud800":0,"\u0069d":7}"#,
        r#""user":{"id":8,"org.name":"a"},"user.id":7"#,
        r#""user.id":7,"user":{"id":8,"id":9,"org.name":"a"}"#,
    ] {
        let body = format!(r#"{{"id":1,"tenant":"b","time":null,"value":3,{user},"@t":{NOON}}}"#);
        assert_eq!(
            read(&names, &body),
            Ok(events(&[("a", "7", NOON)])),
            "{user}"
        );
    }
}

#[test]
fn an_item_that_lacks_a_named_field_is_invalid() {
    let names = of_tenant(paths("user.id", "org", "a/b"));
    let body = r#"{"id":1,"tenant":"a","time":1746100800,"user":[{"id":1}]}"#;
    let expected = [
        "/user/id: user.id is missing. Found an object with \"id\", \"tenant\", \"time\", \
         \"user\" (an array); expected an object with user.id, org, a/b, or an array of such \
         objects. If the items are inside this object, send them all without it",
        "/org: org is missing",
        "/a~1b: a/b is missing",
    ];
    assert_eq!(faults(read(&names, body)), expected);
    let twice = r#"[{"user":{"id":1},"user":{"id":1},"org":"a","a/b":1746100800}]"#;
    let expected = ["/0/user/id: user.id occurs more than once"];
    assert_eq!(faults(read(&names, twice)), expected);
}

#[test]
fn the_tenant_of_the_url_stands_in_for_a_missing_one_only() {
    let names = of_tenant(FieldNames::default());
    let body = r#"[{"id":1},{"id":2,"tenant":"a"},{"id":3,"tenant":null}]"#;
    let expected = events(&[("a", "1", NOW), ("a", "2", NOW), ("a", "3", NOW)]);
    assert_eq!(read(&names, body), Ok(expected));
    let expected = ["/tenant: tenant is not the tenant that the URL names"];
    assert_eq!(faults(read(&names, r#"{"id":1,"tenant":"b"}"#)), expected);
    assert!(read(&names, r#"{"id":1,"tenant":{"name":"b"}}"#).is_err());
}

#[test]
fn a_zone_applies_to_times_without_an_offset() {
    let names = FieldNames {
        zone: zone("Europe/Berlin").ok(),
        ..of_tenant(FieldNames::default())
    };
    for (time, seconds) in [
        (json!("2025-05-01 14:00:00.5"), NOON),
        (json!("2025-05-01T12:00:00Z"), NOON),
        (json!(NOON), NOON),
        (json!("2025-05-01"), NOON - 14 * 3_600),
        (json!("2024-10-27T02:30"), 1_729_989_000),
    ] {
        let body = json!({"id": 1, "time": time}).to_string();
        assert_eq!(
            read(&names, &body),
            Ok(events(&[("a", "1", seconds)])),
            "{time}"
        );
    }
}

#[test]
fn a_time_may_be_repeated_if_it_is_the_same() {
    let body = |time| format!(r#"{{"time":1746100800.25,"id":1,"tenant":"a","time":{time}}}"#);
    for names in [FieldNames::default(), paths("", "", "time")] {
        let same = body(r#""2025-05-01T14:00:00+02:00""#);
        assert_eq!(read(&names, &same), Ok(events(&[("a", "1", NOON)])));
        assert_eq!(event_tests::read(JSON, &same), read(&names, &same));
        for other in ["1746100801", "null", "1746100800,\"time\":1746100801"] {
            let expected = ["/time: time occurs more than once"];
            assert_eq!(faults(read(&names, &body(other))), expected);
        }
    }
}

#[test]
fn a_very_long_time_may_not_be_repeated() {
    let body = |digits, more| {
        let time = format!("2025-05-01T12:00:00.{}Z", "0".repeat(digits));
        format!(r#"{{"id":1,"tenant":"a","time":"{time}"{more}}}"#)
    };
    let again = r#","time":1746100800"#;
    for spec in [of_events(JSON), of_named_events(&paths("", "", "time"))] {
        for valid in [body(200, again), body(300, "")] {
            assert_eq!(read_as(&spec, &valid), Ok(events(&[("a", "1", NOON)])));
        }
        let refused = faults(read_as(&spec, &body(300, again)));
        assert_eq!(refused, ["/time: time occurs more than once"]);
    }
}

#[test]
fn a_cloud_event_is_taken_as_it_is_only_if_its_id_is_named() {
    let body = r#"{"specversion":"1.0","id":"1","data":{"user":"u"}}"#;
    assert!(faults(read(&of_tenant(FieldNames::default()), body))[0].starts_with("/specversion"));
    let names = of_tenant(paths("data.user", "", ""));
    assert_eq!(read(&names, body), Ok(events(&[("a", "u", NOW)])));
}

#[test]
fn each_invalid_item_is_found_once_by_its_first_reason_and_its_tenant() {
    let lines = [
        r#"{"id":1,"tenant":"a","time":"2025-05-01 12:00:00"}"#,
        r#"{"tenant":"b","time":0}"#,
        r#"{"id":1,"tenant":""}"#,
        r#"{"id":1,"tenant":"a","value":1}"#,
        "7",
        r#"{"id":1,"tenant":"a"}"#,
    ];
    // More than a refusal names.
    let body = (lines.join("\n") + "\n").repeat(INVALID_ITEMS_MAX);
    let spec = of_events(NDJSON);
    let findings = found(true, &spec, &body);
    assert_eq!(findings, found(false, &spec, &body));
    let seen = findings.invalid.iter().map(|(reason, finding)| {
        let tenants = Vec::from_iter(finding.tenants.keys().cloned()).concat();
        format!("{} {} {tenants}", reason.name, finding.items())
    });
    let expected = [
        "id 100 b",
        "not-an-object 100 ",
        "tenant 100 ",
        "time-without-offset 100 a",
        "value 100 a",
    ];
    assert_eq!(Vec::from_iter(seen), expected);
    assert_eq!(findings.valid, 100);
}

#[test]
fn findings_do_not_grow_with_the_tenants() {
    let body = (0..900).map(|n| format!("{{\"tenant\":{n}}}\n"));
    let findings = found_in(&of_events(NDJSON), &String::from_iter(body));
    let (_, finding) = findings.invalid.iter().next().expect("one");
    assert_eq!((finding.tenants.len(), finding.items()), (32, 900));
}

#[test]
fn fields_that_may_be_times_or_amounts_get_warnings() {
    let events = &of_events(JSON);
    let items = &of_dated_items();
    for (dated, fields, expected) in [
        (events, r#""signup_date":1746100800"#, &["signup_date"][..]),
        (
            events,
            r#""x":[],"\u0075ser":{"created_at":1746100800.5},"qty":5"#,
            &["qty", "user.created_at"],
        ),
        (events, r#""timestamp":1746100800,"time":1746100800"#, &[]),
        (events, r#""path":"/a","status":200"#, &[]),
        (events, r#""revision":2,"values":{"a":"b"}"#, &["values"]),
        (events, r#""values":[1],"qty":5"#, &["qty", "values"]),
        (events, r#""dimensions": {"model":"a"}"#, &["dimensions"]),
        (events, r#""values":null,"dimensions":"2x3""#, &[]),
        (events, r#""revision":"9fceb02""#, &[]),
        (items, r#""revision":2"#, &["revision"]),
        (items, r#""time":1746100800,"value":2"#, &["value", "time"]),
    ] {
        let findings = found_in(dated, &format!(r#"{{"id":1,"tenant":"a",{fields}}}"#));
        let warnings = findings.warnings();
        let named = Vec::from_iter(
            warnings
                .iter()
                .filter_map(|warning| warning.split(',').next()),
        );
        assert_eq!((&named[..], findings.valid), (expected, 1), "{fields}");
    }
}

#[test]
fn a_cloud_event_with_another_time_is_invalid() {
    let cloud_event = json!({
        "specversion": "1.0", "type": "t", "source": "s", "id": "1", "subject": "a", "ts": NOON,
    });
    let findings = found_in(&of_events(Encoding::CloudEvent), &cloud_event.to_string());
    let reasons = Vec::from_iter(findings.invalid.iter().map(|(reason, _)| reason.name));
    assert_eq!((reasons, findings.valid), (vec!["other-time"], 0));
}

#[test]
fn an_undated_item_is_warned_of_only_the_usual_names_of_a_time() {
    for (name, warnings) in [("@timestamp", 1), ("created_at", 0)] {
        let body = format!(r#"{{"id":1,"tenant":"a","{name}":1746100800}}"#);
        let found = found(false, &BodySpec::new(PostKind::Items, JSON, 9), &body);
        assert_eq!(found.warnings().len(), warnings, "{name}");
    }
}

#[test]
fn a_named_field_is_not_ignored() {
    let names = of_tenant(paths("count", "", "ts"));
    let body = r#"{"count":5,"ts":1746100800,"created_at":1746100800,"bytes":512,"value":2}"#;
    let warnings = found(false, &of_named_events(&names), body).warnings();
    assert!(
        matches!(&warnings[..], [warning] if warning.starts_with("value,")),
        "{warnings:?}"
    );
}

proptest! {
    #[test]
    fn the_usual_names_mean_the_same_when_they_are_named(
        fields in prop::collection::vec(
            r#""(id|tenant|time|x)":("a"|""|7|1\.5|null|\{\}|1746100800|"2025-05-01T12:00Z")"#,
            0..5,
        ),
    ) {
        let body = format!("[{{{}}}]", fields.join(","));
        let usual = event_tests::read(JSON, &body);
        prop_assert_eq!(read(&paths("id", "tenant", ""), &body), usual);
    }
}
