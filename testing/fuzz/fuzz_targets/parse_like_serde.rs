//! Compares the parser of request bodies with `serde_json`, which reads the whole body as a value:
//! both find the same items, or none.

#![cfg_attr(not(test), no_main)]

use std::collections::BTreeMap;

use headcount_model::{ItemHash, PostKind, TenantName, check_item_id};
use headcount_parse::{BodyFormat, BodySpec, Encoding, Invalid, Items, ParseError, parse};
use serde_json::Value;
use serde_json::value::RawValue;

/// Maximum number of items in a body.
const ITEMS_MAX: usize = 100;

fn parse_json(body: &[u8]) -> Result<Items, ParseError> {
    let spec = BodySpec::new(
        PostKind::Items,
        Encoding::Plain(BodyFormat::Json),
        ITEMS_MAX,
    );
    parse(&spec, body, 0, Invalid::RefusesAll.into())
}

/// The text of a string or an integer. A `Value` would round a long integer.
fn text(value: &RawValue) -> Option<String> {
    let written = value.get();
    let digits = written.strip_prefix('-').unwrap_or(written);
    if digits.bytes().all(|byte| byte.is_ascii_digit()) {
        Some(written.to_owned())
    } else {
        serde_json::from_str(written).ok()
    }
}

/// The item in a value, if it is one.
fn item(value: &RawValue) -> Option<(String, ItemHash)> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(value.get()).ok()?;
    let id = text(fields.get("id")?)?;
    check_item_id(&id).ok()?;
    let tenant = TenantName::new(&text(fields.get("tenant")?)?).ok()?;
    Some((tenant.as_str().to_owned(), ItemHash::of_id(&id)))
}

/// The items of a body, sorted; none if one of them is invalid.
fn expected(body: &[u8]) -> Option<Vec<(String, ItemHash)>> {
    let mut items: Vec<_> = match serde_json::from_slice::<Vec<&RawValue>>(body) {
        Ok(values) if values.len() > ITEMS_MAX => return None,
        Ok(values) => values.into_iter().map(item).collect::<Option<_>>()?,
        Err(_) => vec![item(serde_json::from_slice(body).ok()?)?],
    };
    items.sort_unstable();
    Some(items)
}

fn parsed(body: &[u8]) -> Option<Vec<(String, ItemHash)>> {
    let items = parse_json(body).ok()?;
    let of_group = |group: &headcount_model::TenantItems| {
        let name = group.tenant.as_str().to_owned();
        let hashes = group.hashes.iter();
        hashes.map(|hash| (name.clone(), *hash)).collect::<Vec<_>>()
    };
    let mut all: Vec<_> = items.tenants.groups().iter().flat_map(of_group).collect();
    all.sort_unstable();
    Some(all)
}

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| run(input));

pub(crate) fn run(body: &[u8]) {
    let value = match serde_json::from_slice::<Value>(body) {
        Ok(value) => value,
        Err(error) => {
            // The parser also accepts a byte order mark. In ignored fields it accepts what is JSON
            // but has no value: half a surrogate pair, large numbers and deep nesting.
            let is_marked = body.starts_with(&[0xef, 0xbb, 0xbf]);
            let may_be_unpaired = body.windows(2).any(|pair| pair == b"\\u");
            let limits = ["number out of range", "recursion limit exceeded"];
            let is_limit = limits
                .iter()
                .any(|limit| error.to_string().starts_with(limit));
            let is_known = is_marked || may_be_unpaired || is_limit;
            assert!(is_known || parsed(body).is_none(), "{error}");
            return;
        }
    };
    // A repeated field is invalid; `serde_json` keeps the last one.
    if let Some(items) = parsed(body) {
        assert_eq!(Some(items), expected(body));
    }
    let Ok(once) = serde_json::to_vec(&value) else {
        return;
    };
    match parse_json(&once) {
        // An item with the amounts of a reading is refused.
        Err(ParseError::Invalid(errors))
            if errors
                .iter()
                .any(|error| error.pointer.ends_with("/values")) => {}
        _ => assert_eq!(parsed(&once), expected(&once)),
    }
}
