//! Validates a reading whose fields are part of a larger object, such as a spend.
//!
//! Invariant: the reading, its errors and its findings are the same as for a body that has only
//! these fields.

use serde_json::value::RawValue;

use super::{ReadingFields, ReadingParser, ReadingRules};
use crate::faults::{Faults, ItemLocation};
use crate::json::{WrittenField, field};
use crate::{FieldNames, Findings, Invalid, Mapping, ParseError, Rules};
use headcount_model::{ErasedTenants, TenantName, Version};

/// The JSON of each field of a reading with revision 0.
#[derive(Debug, Clone, Copy)]
pub struct EmbeddedReading<'b> {
    /// The tenant.
    pub tenant: &'b RawValue,
    /// The id.
    pub id: &'b RawValue,
    /// The time.
    pub time: &'b RawValue,
    /// The amounts by meter.
    pub values: &'b RawValue,
    /// The dimensions.
    pub dimensions: Option<&'b RawValue>,
}

/// A reading that has passed all checks.
#[derive(Debug)]
pub struct ValidReading {
    /// The tenant.
    pub tenant: TenantName,
    /// The id.
    pub id: String,
    /// The time, the amounts and the dimensions.
    pub version: Version,
}

impl EmbeddedReading<'_> {
    /// Validates the fields at the Unix time `now_ms`, and replaces `findings`.
    ///
    /// # Errors
    /// [`ParseError::Invalid`], also for a tenant in `erased`.
    pub fn validate(
        &self,
        now_ms: u64,
        erased: Option<&ErasedTenants>,
        findings: &mut Findings,
    ) -> Result<ValidReading, ParseError> {
        let dimensions = self.dimensions.map(RawValue::get);
        let fields = ReadingFields {
            tenant: field(self.tenant),
            id: field(self.id),
            time: WrittenField::Once(self.time.get()),
            values: WrittenField::Once(self.values.get()),
            dimensions: dimensions.map_or(WrittenField::Missing, WrittenField::Once),
            ..ReadingFields::default()
        };
        let rules = ReadingRules {
            names: &FieldNames::default(),
            mapping: &Mapping::default(),
            now_ms,
        };
        let mut faults = Faults::new(Rules {
            erased,
            findings: Some(findings),
            ..Invalid::RefusesAll.into()
        });
        let place = ItemLocation::alone(0);
        let identity = ReadingParser::new(rules, false).identify(&fields, place, &mut faults);
        let reading = identity.and_then(|(tenant, id, time_ms)| {
            Some(ValidReading {
                version: rules
                    .version(&fields, time_ms, (place, &mut faults), |it| it.to_version())?,
                tenant: tenant.into(),
                id: id.into_owned(),
            })
        });
        faults.end_item(place, || fields.tenant.text());
        let (_, errors) = faults.finish(1)?;
        reading.ok_or(ParseError::Invalid(errors))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::JSON;
    use crate::{BodySpec, parse};
    use headcount_model::PostKind;

    const NOW_MS: u64 = 1_750_000_000_123;

    /// Valid and invalid JSON values for each of the fields, separated by spaces.
    const VALUES: &str = r#"null true 7 -1.5 1747213200123 "" "a\u00e9" "\ud800" "2025-05-14" [] {}
        {"n":1,"n":2} {"n":"1e3","m":null} {"a/b":1} {"\ud800":1} {"n":{}}"#;

    fn assert_same_as_posted(fields: [&str; 5]) {
        let [tenant, id, time, values, dimensions] =
            fields.map(|json| serde_json::from_str::<&RawValue>(json).expect("JSON"));
        let body = format!(
            r#"{{"tenant":{tenant},"id":{id},"time":{time},
                "values":{values},"dimensions":{dimensions}}}"#
        );
        let spec = BodySpec::new(PostKind::Readings, JSON, 1);
        let mut expected = Findings::default();
        let mut findings = Findings::default();
        let rules = Rules {
            findings: Some(&mut expected),
            ..Invalid::RefusesAll.into()
        };
        let posted = parse(&spec, body.as_bytes(), NOW_MS, rules);
        let posted = posted.map(|items| {
            let (tenant, row) = items.tenants.readings().get(0);
            ValidReading {
                tenant: tenant.into(),
                id: row.id.to_owned(),
                version: row.version(),
            }
        });
        let embedded = EmbeddedReading {
            tenant,
            id,
            time,
            values,
            dimensions: Some(dimensions),
        };
        let validated = embedded.validate(NOW_MS, None, &mut findings);
        assert_eq!(
            format!("{validated:?} {findings:?}"),
            format!("{posted:?} {expected:?}"),
            "{body}"
        );
    }

    #[test]
    fn an_embedded_reading_is_validated_like_a_posted_reading() {
        let valid = [r#""t""#, "1", "1747213200", r#"{"n":1}"#, r#"{"user":"u"}"#];
        let edits =
            (0..valid.len()).flat_map(|at| VALUES.split_whitespace().map(move |json| (at, json)));
        for first in edits.clone() {
            for second in edits.clone() {
                let mut fields = valid;
                for (at, json) in [first, second] {
                    fields[at] = json;
                }
                assert_same_as_posted(fields);
            }
        }
    }
}
