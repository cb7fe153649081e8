//! The plain reader against the general one.
//!
//! Invariant: a body has the same items and the same errors, whichever of them reads it.

use proptest::prelude::*;
use serde::de::MapAccess;

use super::*;
use crate::event::EventParser;
use crate::faults::{Faults, ItemLocation};
use crate::item::ItemParser;
use crate::reading::{ReadingParser, ReadingRules};
use crate::{BodySpec, Encoding, Invalid};
use headcount_model::PostKind;

const NOW: i64 = 1_800_000_000;

/// A parser that leaves everything to the general reader.
struct General<P>(P);

impl<P: ElementParser> ElementParser for General<P> {
    type Fields<'a> = P::Fields<'a>;

    const EXPECTED: &'static str = P::EXPECTED;

    fn read<'de, A: MapAccess<'de>, const UNPAIRED: bool>(
        &self,
        object: A,
    ) -> Result<Self::Fields<'de>, A::Error> {
        self.0.read::<A, UNPAIRED>(object)
    }

    fn take(&mut self, fields: &Self::Fields<'_>, place: ItemLocation, faults: &mut Faults<'_>) {
        self.0.take(fields, place, faults);
    }

    fn tenant<'f>(&'f self, fields: &'f Self::Fields<'_>) -> Option<&'f str> {
        self.0.tenant(fields)
    }

    fn required(&self) -> Vec<&str> {
        self.0.required()
    }

    fn clear(&mut self) {
        self.0.clear();
    }

    fn into_items(self) -> crate::Items {
        self.0.into_items()
    }
}

/// The result in each format and mode, with the room that was asked for.
fn outcomes<P: ElementParser>(
    body: &str,
    parser: impl Fn() -> P,
) -> Vec<(Result<Items, ParseError>, usize)> {
    let mut outcomes = Vec::new();
    for format in [BodyFormat::Json, BodyFormat::Ndjson] {
        for (leaves_out, items_max) in [(false, 100), (true, 100), (false, 2)] {
            let mut asked = 0;
            let mut room = |bytes| {
                asked += bytes;
                asked < 1_000
            };
            let invalid = if leaves_out {
                Invalid::IsLeftOut(&mut room)
            } else {
                Invalid::RefusesAll
            };
            let spec = BodySpec::new(PostKind::Items, Encoding::Plain(format), items_max);
            let collector = Collector::new(parser(), &spec, invalid.into());
            outcomes.push((read(format, body.as_bytes(), collector), asked));
        }
    }
    outcomes
}

fn assert_same(body: &str) {
    let items = outcomes(body, || General(ItemParser::new(None)));
    assert_eq!(outcomes(body, || ItemParser::new(None)), items, "{body}");
    let events = outcomes(body, || General(EventParser::new(NOW)));
    assert_eq!(outcomes(body, || EventParser::new(NOW)), events, "{body}");
    let (names, mapping) = Default::default();
    let rules = ReadingRules {
        names: &names,
        mapping: &mapping,
        now_ms: 1_000 * NOW as u64,
    };
    let readings = outcomes(body, || General(ReadingParser::new(rules, false)));
    assert_eq!(
        outcomes(body, || ReadingParser::new(rules, false)),
        readings,
        "{body}"
    );
}

const USUAL: &str = r#"[{"id":"a-rather-long-é","tenant":"t","time":"2025-05-01T09:30:00Z"},
    { "tenant" : 10, "x": "", "id": 0, "time": 1746091800 }, {"id":"","tenant":"u"}] "#;

#[test]
fn usual_bodies_need_no_general_reader() {
    let taken = |body| {
        let rules = Invalid::RefusesAll.into();
        let spec = BodySpec::new(PostKind::Events, Encoding::Plain(BodyFormat::Json), 9);
        read_plain_body(
            body,
            &mut Collector::new(EventParser::new(NOW), &spec, rules),
        )
    };
    assert_eq!(taken(USUAL), Taken::All);
    assert_eq!(taken(" {\"id\":\"5\",\"tenant\":\"asd\"}\r\n"), Taken::All);
    assert_eq!(taken(r#"[{"id":1},{"id":"\n"}]"#), Taken::Elements(1));
}

#[test]
fn one_wrong_character_anywhere_is_read_alike() {
    let lines = "{\"id\":\"0123456789\",\"tenant\":7}\r\n{\"id\":1,\"tenant\":\"t\"}";
    let reading = concat!(
        r#"{"id":7,"tenant":"t","time":1746091800.5,"revision":1,"#,
        r#""values":{"a":0.5,"b":"2"},"dimensions":{}}"#
    );
    for body in [USUAL, lines, reading] {
        for (at, old) in body.char_indices() {
            let before = &body[..at];
            let after = &body[at + old.len_utf8()..];
            assert_same(before);
            assert_same(&format!("{before}{after}"));
            for new in "\"\\{}[],:0-.e \n\x0c\x1f\x7f\u{85}\u{a0}".chars() {
                assert_same(&format!("{before}{new}{after}"));
                assert_same(&format!("{before}{new}{old}{after}"));
            }
        }
    }
}

fn object() -> impl Strategy<Value = String> {
    let name = r#""(id|id|ID|tenant|tenant|dimensions|time|value|specversion|x|\\u0069d|\\ud800)""#;
    let value = prop_oneof![
        8 => r#""[a.é]{0,12}""#,
        4 => "[0-9]|1746091800|\"1746091800\"",
        1 => r#""a\\(n|"|u00e9|ud800)"|-1|1\.5|1e3|null|\[\]|\{"id":1\}"#,
    ];
    let field = (name, value).prop_map(|(name, value)| format!(",{name}:{value}"));
    let start = r#""id":"[ab]","tenant":"[tu]"|"x":1"#;
    let fields = (start, prop::collection::vec(field, 0..3));
    fields.prop_map(|(start, more)| format!("{{{start}{}}}", more.concat()))
}

proptest! {
    #[test]
    fn mixed_bodies_are_read_alike(objects in prop::collection::vec(object(), 0..8)) {
        assert_same(&format!("[{}]", objects.join(",")));
        assert_same(&objects.join("\n"));
    }
}

#[test]
fn each_member_comes_once_wherever_the_plain_ones_end() {
    let mut members = Vec::new();
    let json = r#"{"a":1.5,"b":1e3,"c":-1,"d":"x"}"#;
    crate::json::each_member(json, |name, json| members.push(format!("{name}={json}")));
    assert_eq!(members, ["a=1.5", "b=1e3", "c=-1", "d=\"x\""]);
}
