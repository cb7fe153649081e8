//! `totals.ndjson` and `totals.csv`: the sums of a closing's entries.
//!
//! Invariant: the CSV is made from the NDJSON, so the two have the same rows.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;

use headcount_model::{Decimal, csv_field};
use serde::{Deserialize, Serialize};

/// The columns of CSV before those of the dimensions, and after them.
const LEADING: [&str; 2] = ["tenant", "meter"];
const TRAILING: [&str; 5] = ["from", "to", "value", "count", "adjustment"];

/// The dimensions of a group by name, with `None` for a missing one.
pub(crate) type Group = BTreeMap<String, Option<String>>;

/// What a closing bills for one tenant, meter, group and period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Total {
    /// The tenant.
    pub tenant: String,
    /// The meter.
    pub meter: String,
    /// The dimensions of the period's `by`, with `None` for a missing one.
    pub dimensions: Group,
    /// The beginning of the period.
    pub from: String,
    /// Its end.
    pub to: String,
    /// The sum of the values, each with its sign.
    #[serde(deserialize_with = "sum")]
    pub value: Decimal,
    /// The sum of the signs.
    pub count: i64,
    /// Whether it changes a period that an earlier closing has closed.
    pub adjustment: bool,
}

fn sum<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Decimal, D::Error> {
    Decimal::sum(&String::deserialize(from)?).map_err(serde::de::Error::custom)
}

pub(crate) fn read(path: &Path) -> io::Result<impl Iterator<Item = io::Result<Total>> + use<>> {
    let lines = BufReader::new(File::open(path)?).lines();
    Ok(lines.map(|json| Ok(serde_json::from_str(&json?)?)))
}

/// Writes the totals of an NDJSON file. It has a column for each of `by`, and for each further
/// dimension that an adjustment has.
pub(crate) fn write_csv(ndjson: &Path, by: &[String], csv: &mut impl Write) -> io::Result<()> {
    let mut names = by.to_vec();
    for total in read(ndjson)? {
        for name in total?.dimensions.into_keys() {
            names.extend((!names.contains(&name)).then_some(name));
        }
    }
    write!(csv, "{},", LEADING.join(","))?;
    for name in &names {
        // No dimension has a colon in its name, so no two columns have one name.
        let is_taken = LEADING.contains(&&**name) || TRAILING.contains(&&**name);
        let prefix = if is_taken { "dimension:" } else { "" };
        write!(csv, "{prefix}{},", csv_field(name))?;
    }
    writeln!(csv, "{}", TRAILING.join(","))?;
    for total in read(ndjson)? {
        let it = total?;
        let text = |name| it.dimensions.get(name)?.as_deref();
        let texts = names.iter().map(|name| text(name).unwrap_or_default());
        for text in [&*it.tenant, &it.meter].into_iter().chain(texts) {
            write!(csv, "{},", csv_field(text))?;
        }
        let (from, to, value) = (it.from, it.to, it.value);
        writeln!(csv, "{from},{to},{value},{},{}", it.count, it.adjustment)?;
    }
    Ok(())
}
