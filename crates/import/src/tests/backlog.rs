//! Rows that wait until a later row settles their column.
//!
//! Invariant: the reference is the same file read with the flag, for which no row waits.

use std::mem::{Discriminant, discriminant};

use super::*;
use crate::survey::{Context, HeldRows, Posted};
use crate::time::without_format;
use crate::value::Value;

/// The events without the decisions.
fn undecided(mut told: Vec<String>) -> Vec<String> {
    told.retain(|event| !event.split(' ').next().unwrap().ends_with('='));
    told
}

/// The kind and the content of a value.
fn described<'v>(value: &Value<'v>) -> (Discriminant<Value<'v>>, Result<Vec<u8>, &'static str>) {
    let content = match value {
        Value::Time(moment) => Ok(moment.to_string().into_bytes()),
        other => other.spelt().map(Vec::from),
    };
    (discriminant(value), content)
}

#[test]
fn every_kind_of_value_and_context_comes_back_from_the_disk() {
    let time = |text| Value::Time(without_format(text).unwrap());
    let values = [
        Value::Text(vec![0xff; 5_000].into()),
        Value::Text(b"".into()),
        Value::Joined(b"a,\0b".to_vec()),
        Value::Number("1.250".into()),
        Value::Rounded("2000000000000000".into()),
        time("2025-05-01T12:00:00.123Z"),
        time("2025-05-01 12:00:00.5"),
        time("2025-05-01"),
        Value::Null,
        Value::Missing,
        Value::Unusable("is one"),
        Value::Unusable("is another"),
    ];
    let context = |line: u64| match line % 2 {
        0 => Context::default(),
        _ => Context {
            currency: b"EUR".to_vec(),
            element: Some(line),
            says_total: true,
            is_cloud_event: true,
            revision: Some(u64::MAX - line),
            has_invalid_revision: true,
            shown: Shown::default(),
            posted: Posted {
                columns: options("value=a=b by=c").readings.unwrap(),
                values: vec![crate::amount::stored("-0.000000001").ok(), None],
                dimensions: vec!["é".into()],
            },
        },
    };
    // 5 MB, which is more than the memory holds.
    let mut backlog = HeldRows::new();
    for line in 0..1_000 {
        backlog.begin_row(line, &context(line)).unwrap();
        values.iter().for_each(|value| backlog.add(value).unwrap());
    }
    let mut rows = backlog.replay().unwrap();
    let mut read = vec![Value::Missing; values.len()];
    for line in 0..1_000 {
        assert!(
            rows.next(&mut read).unwrap() == Some((line, context(line))),
            "{line}"
        );
        assert_eq!(
            Vec::from_iter(read.iter().map(described)),
            values.each_ref().map(described)
        );
    }
    assert!(rows.next(&mut read).unwrap().is_none());
}

#[test]
fn more_rows_wait_than_fit_in_memory() {
    let note = "x".repeat(500);
    let rows = String::from_iter((0..9_000).map(|id| format!("{id};1.{:03};{note}\n", id % 1_000)));
    let content = format!("id;n;k\n{rows}last;0,5;\n");
    let told = events_of_file(content, "for=t value=n by=k");
    let rows = (0..9_000).map(|id| format!("{id}@t {} [{note}]", 1_000 + id % 1_000));
    assert_eq!(
        [&told[0], &told[9_001]],
        ["9002= --decimal ','", "last@t 0.5 []"]
    );
    assert!(told.len() == 9_002 && rows.eq(told[1..9_001].iter().map(String::as_str)));
}

#[test]
fn cloud_events_that_wait_keep_their_revisions_and_may_lack_a_value() {
    let event = |id: u8, revision: &str, data: &str| {
        let head = r#""specversion":"1.0","type":"t","source":"s","subject":"t""#;
        let time = r#""time":"2025-05-01T12:00:00Z""#;
        format!("{{{head},{time},\"id\":\"{id}\",{revision}\"data\":{{{data}}}}}\n")
    };
    let events = [
        event(1, "\"revision\":7,", r#""n":"1.250","m":1.250"#),
        event(2, "\"revision\":-1,", r#""n":"1""#),
        event(3, "", r#""m":3"#),
        event(4, "\"revision\":9,", r#""n":"2,5""#),
    ];
    let told = [
        "4= --decimal ','",
        "s 1@t +0 1250 1.25 r7",
        "2: revision must…",
        "s 3@t +0 _ 3",
        "s 4@t +0 2.5 _ r9",
    ];
    check_file(
        events.concat(),
        "format=json time=time value=data.n value=data.m",
        &told,
    );
}

/// JSON texts of a row's id, time, amount and dimension. None speaks for `%m/%d/%Y` or for a point.
fn row() -> impl Strategy<Value = [String; 4]> {
    [
        r#""[a-c]{1,2}"|[1-9]|null|"NULL"|true"#,
        r#""0[1-9]/0[1-9]/2025( 1[0-9]:30)?"|"0[1-9]/1[0-2]/2024"|"2[0-8]/03/2024"|""|null"#,
        r#""-?[1-9][.,][0-9]{3}"|"[1-9]"|"[1-9],5"|"x"|null|\[\]"#,
        r#""[a-cé]{0,2}"|"Total"|"41\.0"|null|7"#,
    ]
    .map(|pattern| prop::string::string_regex(pattern).unwrap())
}

proptest! {
    #[test]
    fn a_file_that_settles_its_columns_is_read_as_with_the_flags(
        mut rows in prop::collection::vec(row(), 0..12),
        place in any::<prop::sample::Index>(),
        words in "(row)? (null=)?",
    ) {
        let proof = ["\"p\"", "\"13/05/2025\"", "\"0,5\"", "\"\""].map(str::to_owned);
        rows.insert(place.index(rows.len() + 1), proof);
        let csv = rows.iter().map(|row| row.join(";").replace("null", "") + "\n");
        let json = rows.iter().map(|[id, at, n, k]| {
            format!(r#"{{"id":{id},"at":{at},"n":{n},"k":{k}}}"#)
        });
        let json = format!("[{}]", Vec::from_iter(json).join(",\n"));
        let words = format!("for=t time=at tz=UTC value=n by=k {words}");
        for content in [format!("id;at;n;k\n{}", String::from_iter(csv)), json] {
            let flagged = events_of_file(&content, &format!("{words} as=%d/%m/%Y decimal=,"));
            prop_assert_eq!(undecided(events_of_file(&content, &words)), flagged, "{}", content);
        }
    }
}
