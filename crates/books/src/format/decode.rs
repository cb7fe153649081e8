//! Decodes a line of the books, or an entry of the service's list.
//!
//! Nearly all lines are *plain*: spelled as the service and the books write them, without escapes.
//! Scanning and copying those saves `close` a quarter of its time. A parser reads the others.
//!
//! Invariant: a line of valid JSON that is scanned yields the entry that the parser yields.

use std::borrow::Cow;
use std::fmt;

use headcount_model::Decimal;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::line::{BILLED_END, Line, LineFields, NamedValues, time_ms};

impl<'a> LineFields<'a> {
    pub(crate) fn decode(json: &'a str) -> Result<Self, String> {
        scan(json).map_or_else(|| Self::parse(json), Ok)
    }

    /// Decodes any spelling.
    fn parse(json: &'a str) -> Result<Self, String> {
        let line: Decoded<'a> = serde_json::from_str(json).map_err(|error| error.to_string())?;
        let mut values = NamedValues::new();
        for (meter, text) in line.values.0 {
            let value = Decimal::value(&text).map_err(|why| format!("a value {why}"))?;
            values.push((meter, value));
        }
        Ok(Self {
            id: line.id.map(|Text(id)| id),
            time_ms: time_ms(&line.time.0)?,
            revision: line.revision,
            values,
            dimensions: line.dimensions.0,
            sign: line.memo.unwrap_or(line.sign),
            voided: line.voided,
            missing: line.missing,
            members: None,
        })
    }
}

impl Line {
    pub(crate) fn decode(json: &str) -> Result<Self, String> {
        LineFields::decode(json)?.into_line()
    }
}

/// A string that is borrowed unless it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// The members of a JSON object of strings.
#[derive(Default)]
struct Members<'a>(NamedValues<'a, Cow<'a, str>>);

impl<'a, 'de: 'a> Deserialize<'de> for Members<'a> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Self::default())
    }
}

impl<'a, 'de: 'a> Visitor<'de> for Members<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of strings")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((Text(name), Text(text))) = map.next_entry()? {
            self.0.push((name, text));
        }
        self.0
            .sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        Ok(self)
    }
}

#[derive(Deserialize)]
struct Decoded<'a> {
    #[serde(borrow)]
    id: Option<Text<'a>>,
    #[serde(borrow)]
    time: Text<'a>,
    revision: u64,
    #[serde(borrow)]
    values: Members<'a>,
    #[serde(borrow)]
    dimensions: Members<'a>,
    #[serde(default)]
    sign: i8,
    #[serde(default)]
    voided: bool,
    #[serde(default)]
    missing: bool,
    memo: Option<i8>,
}

/// The part of a line that is not scanned yet.
struct Rest<'a>(&'a str);

impl<'a> Rest<'a> {
    /// Inlined, a comparison with a short constant needs no call.
    #[inline]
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

    #[inline]
    fn string(&mut self) -> Option<&'a str> {
        let text = self.skip("\"")?.until(b'"')?;
        self.skip("\"").map(|_| text)
    }

    /// Takes an object of strings whose names ascend, and adds its members to `named`.
    fn object<T>(
        &mut self,
        named: &mut NamedValues<'a, T>,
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
fn scan(json: &str) -> Option<LineFields<'_>> {
    if json.contains('\\') {
        return None;
    }
    let mut rest = Rest(json.strip_prefix('{')?);
    let mut entry = LineFields::default();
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

    fn billed(mut entry: LineFields<'_>) -> Vec<u8> {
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
            let id = json!(id);
            let values = json!(values);
            let dimensions = json!(dimensions);
            let line = format!(
                "{head}\"id\":{id},\"time\":\"2025-05-01T00:00:00.250Z\",\"revision\":{revision},\
                 \"values\":{values},\"dimensions\":{dimensions}{end}"
            );
            let parsed = LineFields::parse(&line).expect("valid");
            prop_assert_eq!(scan(&line).is_none(), line.contains('\\'));
            if let Some(scanned) = scan(&line) {
                let fields = LineFields { members: None, ..scan(&line).expect("plain") };
                prop_assert_eq!(format!("{fields:?}"), format!("{parsed:?}"));
                prop_assert_eq!(billed(scanned), billed(parsed));
            }
        }
    }
}
