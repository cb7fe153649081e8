//! Tests of numbers as ids and tenants.
//!
//! Invariant: an integer is the same item as the string of its digits; no other number is an item.

use proptest::prelude::*;

use super::tests::{expect, invalid, items, parse_json, parse_ndjson};
use crate::ParseError;

#[test]
fn numbers_that_may_be_rounded_are_refused_with_a_remedy() {
    let detail = "id must not be a number with a fraction or an exponent: write all digits of the \
                  integer, or put it in quotes";
    for id in ["5.0", "-0.5", "1e3", "1E3", "1.23457E+15", "1e999"] {
        let body = format!(r#"{{"id":{id},"tenant":"a\"b","x":-1e-999}}"#);
        assert_eq!(invalid(&body), [expect(0, "/id", detail)], "{id}");
    }
    assert_eq!(invalid(r#"{"id":5,"tenant":5.0}"#)[0].1, "/tenant");
}

#[test]
fn invalid_json_numbers_are_malformed() {
    for id in ["007", "+5", "-", "0x10", "5.", "NaN"] {
        let parsed = parse_json(format!(r#"{{"id":{id},"tenant":"a"}}"#).as_bytes(), 1);
        assert!(matches!(parsed, Err(ParseError::Malformed { .. })), "{id}");
    }
}

#[test]
fn an_integer_has_the_limits_of_a_string() {
    let nines = |digits| "9".repeat(digits);
    let body = |id, tenant| format!(r#"{{"id":{},"tenant":{}}}"#, nines(id), nines(tenant));
    let longest = items(&[(&nines(256), &[&nines(512)])]);
    assert_eq!(parse_json(body(512, 256).as_bytes(), 1), Ok(longest));
    assert_eq!(
        invalid(&body(513, 257)),
        [
            expect(0, "/id", "id must have at most 512 characters"),
            expect(0, "/tenant", "tenant must have at most 256 characters"),
        ]
    );
}

proptest! {
    #[test]
    fn an_integer_is_its_digits(id in "-?(0|[1-9][0-9]{0,40})", tenant in "-?[1-9][0-9]{0,40}") {
        let expected = Ok(items(&[(&tenant, &[&id])]));
        // Half of a surrogate pair in a name has the body read in another way.
        for more in ["", r#","\ud800":1"#] {
            let item = format!(r#"{{"id": {id} ,"tenant":{tenant}{more}}}"#);
            prop_assert_eq!(&parse_json(format!("[{item}]").as_bytes(), 1), &expected);
            prop_assert_eq!(&parse_json(item.as_bytes(), 1), &expected);
            prop_assert_eq!(&parse_ndjson(item.as_bytes(), 1), &expected);
        }
    }
}
