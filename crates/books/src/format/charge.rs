//! A charge: what one `--meter` bills, such as `tokens` or `tokens:distinct:user`.
//!
//! Invariant: names have no colon, so the text of a charge is never ambiguous.

use headcount_model::check_meter_name;

/// How the readings of a period become one number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChargeMeasure<'a> {
    Sum,
    Max,
    Latest,
    /// The number of different values of this dimension.
    Distinct(&'a str),
}

/// A meter with a measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Charge<'a> {
    /// The unparsed text, which appears in the `meter` field of totals.
    pub(crate) text: &'a str,
    pub(crate) meter: &'a str,
    pub(crate) measure: ChargeMeasure<'a>,
}

impl<'a> Charge<'a> {
    /// Parses the value of `--meter`.
    ///
    /// # Errors
    /// A message that explains why the text is invalid.
    pub fn parse(text: &'a str) -> Result<Self, String> {
        let (meter, measure) = match Vec::from_iter(text.split(':'))[..] {
            [meter] => (meter, ChargeMeasure::Sum),
            [meter, "max"] => (meter, ChargeMeasure::Max),
            [meter, "latest"] => (meter, ChargeMeasure::Latest),
            [meter, "distinct", name] => {
                check_meter_name(name).map_err(|why| format!("a dimension {why}"))?;
                (meter, ChargeMeasure::Distinct(name))
            }
            _ => {
                let forms = "NAME for the sum, NAME:max, NAME:latest or NAME:distinct:DIMENSION";
                return Err(format!("it must be {forms}"));
            }
        };
        check_meter_name(meter).map_err(|why| format!("a meter {why}"))?;
        Ok(Self {
            text,
            meter,
            measure,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_four_forms_are_charges() {
        let parsed = |text| {
            Charge::parse(text)
                .map(|charge| (charge.meter, charge.measure))
                .ok()
        };
        assert_eq!(parsed("max"), Some(("max", ChargeMeasure::Sum)));
        assert_eq!(parsed("gb:max"), Some(("gb", ChargeMeasure::Max)));
        assert_eq!(
            parsed("seats:latest"),
            Some(("seats", ChargeMeasure::Latest))
        );
        assert_eq!(
            parsed("a:distinct:max"),
            Some(("a", ChargeMeasure::Distinct("max")))
        );
        for text in [
            "",
            ":max",
            "a:",
            "a:sum",
            "a:distinct",
            "a:distinct:",
            "a:distinct:b,c",
            "a:max:b",
        ] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }
}
