//! Parses arbitrary bytes as readings in every format, as a decimal and as the text of a version:
//! parsing never panics, and whatever is taken has one text, from which it is read again.

#![cfg_attr(not(test), no_main)]

use headcount_model::{Decimal, EntryKey, Order, PageEnd, PostKind, ReadingBatch, Version};
use headcount_parse::{BodyFormat, BodySpec, Encoding, Invalid, Mapping, parse, structured};

/// Maximum number of readings in a body; small, so that inputs reach the limit.
const ITEMS_MAX: usize = 100;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| run(input));

fn check(mapping: &Mapping, encoding: Encoding, body: &[u8]) {
    let spec = BodySpec {
        mapping: Some(Box::new(mapping.clone())),
        ..BodySpec::new(PostKind::Readings, encoding, ITEMS_MAX)
    };
    let parse = |invalid: Invalid<'_>| parse(&spec, body, 1_750_000_000_000, invalid.into());
    let whole = parse(Invalid::RefusesAll);
    let partly = parse(Invalid::IsLeftOut(&mut |_| true));
    assert!(whole.is_err() || whole == partly, "all are valid");
    let Ok(readings) = partly else { return };
    let batch = readings.tenants.readings();
    assert_eq!(batch.len(), readings.count);
    assert!(batch.iter().all(|(_, row)| !row.is_void()));
    // Only valid readings decode.
    let mut packed = Vec::new();
    batch.encode(&mut packed);
    assert_eq!(ReadingBatch::decode(&mut &packed[..]).as_ref(), Ok(batch));
}

pub(crate) fn run(body: &[u8]) {
    let named = |name: &str, path: &str| vec![(name.to_owned(), path.to_owned())];
    let mapping = Mapping {
        values: named("n", "data.n"),
        dimensions: Some(named("type", "type")),
        revision_field: None,
    };
    for format in [BodyFormat::Json, BodyFormat::Ndjson] {
        check(&Mapping::default(), Encoding::Plain(format), body);
        check(&mapping, Encoding::Plain(format), body);
    }
    check(&mapping, Encoding::CloudEvent, body);
    check(&mapping, Encoding::CloudEventBatch, body);
    if let Ok(event) = structured(&mut [("ce-id", &b"1"[..])].into_iter(), body) {
        check(&mapping, Encoding::CloudEvent, event.as_bytes());
    }
    let text = String::from_utf8_lossy(body);
    if let Ok(value) = Decimal::value(&text) {
        assert!(value.is_value() && Decimal::value(&value.to_string()) == Ok(value));
    }
    assert!(Version::read(&text).is_none_or(|version| version.as_str() == text));
    assert!(PageEnd::of_cursor(&text).is_none_or(|end| end.cursor() == text));
    for order in [Order::Asc, Order::Desc] {
        assert!(EntryKey::of_cursor(&text, order).is_none_or(|key| key.cursor(order) == text));
    }
}
