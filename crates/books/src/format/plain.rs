//! Scans a plain line: an entry as the service lists it or as the books bill it, without escapes.
//!
//! Nearly all lines are plain, and scanning and copying them saves `close` a quarter of its time.
//!
//! Invariant: a line of valid JSON that is scanned yields the entry that the parser yields.

use std::borrow::Cow;

use headcount_model::Decimal;

use super::line::{Entry, Named, time_ms};

/// What follows the dimensions in a line that bills an entry.
pub(super) const BILLED_END: &str = r#","sign":1}"#;

/// The part of a line that is not scanned yet.
struct Rest<'a>(&'a str);

impl<'a> Rest<'a> {
    fn skip(&mut self, text: &str) -> Option<&mut Self> {
        self.0 = self.0.strip_prefix(text)?;
        Some(self)
    }

    /// Takes the text before the first `end`.
    fn until(&mut self, end: u8) -> Option<&'a str> {
        let (text, rest) = self
            .0
            .split_at(self.0.bytes().position(|byte| byte == end)?);
        self.0 = rest;
        Some(text)
    }

    fn string(&mut self) -> Option<&'a str> {
        let text = self.skip("\"")?.until(b'"')?;
        self.skip("\"").map(|_| text)
    }

    /// Takes an object of strings whose names ascend, and adds its members to `named`.
    fn object<T>(
        &mut self,
        named: &mut Named<'a, T>,
        read: impl Fn(&'a str) -> Option<T>,
    ) -> Option<()> {
        self.skip("{")?;
        while self.skip("}").is_none() {
            let name = match named.last() {
                Some((last, _)) => self.skip(",")?.string().filter(|name| *name > &**last)?,
                None => self.string()?,
            };
            named.push((name.into(), read(self.skip(":")?.string()?)?));
        }
        Some(())
    }
}

/// Returns `None` unless the line is plain.
pub(super) fn scan(json: &str) -> Option<Entry<'_>> {
    if json.contains('\\') {
        return None;
    }
    let (mut rest, mut entry) = (Rest(json.strip_prefix('{')?), Entry::default());
    if rest.skip(r#""tenant":"#).is_some() {
        rest.string()?;
        rest.skip(",")?;
    }
    let members = rest.0;
    if rest.skip(r#""id":"#)?.skip("null").is_none() {
        entry.id = Some(rest.string()?.into());
    }
    entry.time_ms = time_ms(rest.skip(r#","time":"#)?.string()?).ok()?;
    entry.revision = rest.skip(r#","revision":"#)?.until(b',')?.parse().ok()?;
    let value = |text| Decimal::value(text).ok();
    rest.skip(r#","values":"#)?
        .object(&mut entry.values, value)?;
    let dimension = |text| Some(Cow::from(text));
    rest.skip(r#","dimensions":"#)?
        .object(&mut entry.dimensions, dimension)?;
    entry.members = members.strip_suffix(rest.0);
    entry.sign = match rest.0 {
        "}" => 0,
        BILLED_END => 1,
        _ => return None,
    };
    Some(entry)
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;

    /// Texts with the characters that mean something in JSON.
    const TEXT: &str = "[a-cé{}:, ]{1,4}|.{1,3}";

    fn billed(mut entry: Entry<'_>) -> Vec<u8> {
        let mut line = Vec::new();
        entry.sign = 1;
        entry.encode("t\"", &mut line);
        line
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_line_without_escapes_is_scanned_as_it_is_parsed(
            (id, revision) in (prop::option::of(TEXT), any::<u64>()),
            values in btree_map(TEXT, any::<i32>().prop_map(|value| value.to_string()), 1..3),
            dimensions in btree_map(TEXT, TEXT, 0..3),
            (head, end) in prop::sample::select(&[("{", "}"), (r#"{"tenant":"t","#, BILLED_END)]),
        ) {
            let (id, values, dimensions) = (json!(id), json!(values), json!(dimensions));
            let line = format!(
                "{head}\"id\":{id},\"time\":\"2025-05-01T00:00:00.250Z\",\"revision\":{revision},\
                 \"values\":{values},\"dimensions\":{dimensions}{end}"
            );
            let parsed = Entry::parse(&line).expect("valid");
            prop_assert_eq!(scan(&line).is_none(), line.contains('\\'));
            if let Some(scanned) = scan(&line) {
                let fields = Entry { members: None, ..scan(&line).expect("plain") };
                prop_assert_eq!(format!("{fields:?}"), format!("{parsed:?}"));
                prop_assert_eq!(billed(scanned), billed(parsed));
            }
        }
    }
}
