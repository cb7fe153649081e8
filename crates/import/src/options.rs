//! The options for reading files.
//!
//! Invariant: what is not set is detected from the content.

use headcount_model::{DIMENSIONS_MAX, ReadingError, VALUES_MAX, check_meter_name};
use serde::{Deserialize, Serialize};

use crate::TimeOptions;
use crate::names::is_named;

/// A character encoding.
pub type Encoding = &'static encoding_rs::Encoding;

/// The format of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileFormat {
    /// Delimited text, with any delimiter.
    Csv,
    /// Delimited text with tabs.
    Tsv,
    /// One JSON object per line.
    Ndjson,
    /// JSON arrays of objects, or objects that follow each other.
    Json,
    /// Apache Parquet.
    Parquet,
    /// An Excel workbook.
    Xlsx,
}

impl FileFormat {
    /// All formats.
    pub const ALL: [Self; 6] = [
        Self::Csv,
        Self::Tsv,
        Self::Ndjson,
        Self::Json,
        Self::Parquet,
        Self::Xlsx,
    ];

    /// The value of `--format`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Csv => "csv",
            Self::Tsv => "tsv",
            Self::Ndjson => "ndjson",
            Self::Json => "json",
            Self::Parquet => "parquet",
            Self::Xlsx => "xlsx",
        }
    }
}

/// How delimited text writes a quote inside a quoted field.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Quotes {
    /// Twice, as in RFC 4180.
    #[default]
    Doubled,
    /// After a backslash, as MySQL and Spark do.
    Backslash,
    /// No field is quoted, and every quote is text.
    None,
}

impl Quotes {
    /// All quoting styles.
    pub const ALL: [Self; 3] = [Self::Doubled, Self::Backslash, Self::None];

    /// The value of `--quotes`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Doubled => "doubled",
            Self::Backslash => "backslash",
            Self::None => "none",
        }
    }
}

/// How to read files. Each field corresponds to the `headcount load` flag of the same name.
#[derive(Debug, Clone, Default)]
pub struct ImportOptions {
    /// The format.
    pub format: Option<FileFormat>,
    /// The ASCII character between fields.
    pub delimiter: Option<u8>,
    /// The quoting of fields, which is never detected.
    pub quotes: Quotes,
    /// The encoding of text without a byte order mark.
    pub encoding: Option<Encoding>,
    /// The sheet of a workbook.
    pub sheet: Option<String>,
    /// Lines to pass over at the start of text or of a sheet.
    pub skip_lines: u64,
    /// Whether a table begins with data, so that columns are selected by number.
    pub no_header: bool,
    /// The column of the id, or several with commas between them; `id` by default.
    pub id_column: Option<String>,
    /// The column of the tenant; `tenant` by default.
    pub tenant_column: Option<String>,
    /// The tenant of all rows, in place of a column.
    pub tenant: Option<String>,
    /// Texts that mean "no value". If any is set, the format's native null does too. An entry
    /// `COLUMN=TEXT` also makes TEXT a null in that column.
    pub nulls: Vec<String>,
    /// How to read times. If set, the rows are events.
    pub time: Option<TimeOptions>,
    /// Texts that count as written, although they look like nulls, errors, totals or rounded
    /// numbers.
    pub literals: Vec<String>,
    /// If set, the rows are readings. Headcount's exports and rows with `values` are so anyway.
    pub readings: Option<ReadingOptions>,
    /// Whether the rows are to be voided. They then come with what they [show](crate::Shown), and
    /// the names in Headcount's own CSV exports are unescaped.
    pub for_void: bool,
}

/// The value of `--value-column` or `--dimension-column`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedColumn {
    /// The name of the meter or the dimension.
    pub name: String,
    /// The column.
    pub column: String,
}

impl NamedColumn {
    /// Parses `[NAME=]COLUMN`. The default name is the column's, or the last part of a path.
    ///
    /// # Errors
    /// The column is empty, or the name is not valid.
    pub fn new(text: &str) -> Result<Self, String> {
        let is_path = |last: &&str| !last.is_empty() && !text.contains(' ');
        let last = text.rsplit('.').next().filter(is_path).unwrap_or(text);
        let (name, column) = text.split_once('=').unwrap_or((last, text));
        let name = name.trim().to_owned();
        let column = column.to_owned();
        match check_meter_name(&name) {
            _ if column.trim().is_empty() => Err("name a column, as in units=Quantity".to_owned()),
            Ok(()) => Ok(Self { name, column }),
            Err(why) => Err(format!("it {why}; give it one, as in units=Quantity")),
        }
    }
}

/// How to read rows as readings. Without `values`, the rows only identify readings, as for a void.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ReadingOptions {
    /// The meters.
    pub values: Vec<NamedColumn>,
    /// The dimensions.
    pub dimensions: Vec<NamedColumn>,
    /// The decimal separator of amounts that are text, in place of what each column shows.
    pub decimal: Option<char>,
    /// Whether the id is the row hash, to which [`crate::RowIds`] appends an occurrence number.
    pub id_from_row: bool,
    /// The revision of all readings, in place of a CloudEvent's own.
    pub revision: Option<u64>,
    /// Alternatively, the revision column: a whole number, or a time taken as Unix microseconds.
    pub revision_column: Option<String>,
    /// Whether the rows are in the form of a post or an export, and name their own meters.
    pub as_posted: bool,
}

impl ReadingOptions {
    /// Checks the number and the names of the columns.
    ///
    /// # Errors
    /// There are too many columns, or a name is repeated.
    pub fn check(&self) -> Result<(), String> {
        for (flag, columns, most) in [
            ("--value-column", &self.values, VALUES_MAX),
            ("--dimension-column", &self.dimensions, DIMENSIONS_MAX),
        ] {
            if columns.len() > most {
                return Err(format!("{flag} can be given at most {most} times"));
            }
            for (at, NamedColumn { name, .. }) in columns.iter().enumerate() {
                if columns[..at].iter().any(|earlier| earlier.name == *name) {
                    let why = ReadingError::Repeated;
                    return Err(format!("{flag} {why}: {name:?}; write NAME=COLUMN"));
                }
            }
        }
        Ok(())
    }
}

/// What a wanted column is read for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ColumnRole {
    Id,
    Tenant,
    Time,
    Amount,
    /// Also used for the revision column, which may hold any number or time.
    Dimension,
}

impl ColumnRole {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Id => "id",
            Self::Tenant => "tenant",
            Self::Time => "time",
            Self::Amount => "value",
            Self::Dimension => "dimension",
        }
    }

    /// Whether the role accepts every typed number and boolean. An id does not.
    #[cfg(any(feature = "xlsx", feature = "parquet"))]
    pub(crate) fn takes_stored(self) -> bool {
        matches!(self, Self::Amount | Self::Dimension)
    }
}

impl ImportOptions {
    /// The columns to read, in order: id, tenant (unless `--tenant` is set), time (if any), values,
    /// dimensions and revision. With `--id-from-row`, the id's name is empty.
    pub(crate) fn wanted(&self) -> Vec<&str> {
        let id = if self.has_id_from_row() { "" } else { "id" };
        let mut wanted = vec![self.id_column.as_deref().unwrap_or(id)];
        if self.tenant.is_none() {
            wanted.push(self.tenant_column.as_deref().unwrap_or("tenant"));
        }
        wanted.extend(self.time.as_ref().map(|time| time.column.as_str()));
        if let Some(readings) = &self.readings {
            let more = readings.values.iter().chain(&readings.dimensions);
            wanted.extend(more.map(|named| named.column.as_str()));
            wanted.extend(readings.revision_column.as_deref());
        }
        wanted
    }

    /// For each of [`Self::wanted`], the texts that mean "no value" in it.
    pub(crate) fn nulls_by_column(&self) -> Vec<Vec<&str>> {
        let readings = self.readings.iter();
        let named = Vec::from_iter(
            readings.flat_map(|readings| readings.values.iter().chain(&readings.dimensions)),
        );
        let of_column = |(at, column): (usize, &str)| {
            let name = at.checked_sub(self.keys()).and_then(|at| named.get(at));
            let is_its = |given: &str| {
                let mut names =
                    (column.split(',').chain([column])).chain(name.map(|named| &*named.name));
                !given.is_empty() && names.any(|name| is_named(name.as_bytes(), given))
            };
            let own = self.nulls.iter().flat_map(|null| {
                let cuts = null
                    .match_indices('=')
                    .filter(|(at, _)| is_its(&null[..*at]));
                cuts.map(|(at, _)| &null[at + 1..])
            });
            self.nulls.iter().map(String::as_str).chain(own).collect()
        };
        let columns = self.wanted().into_iter().enumerate();
        columns.map(of_column).collect()
    }

    /// How many of [`Self::wanted`] every row needs: the id, the tenant and the time.
    #[inline]
    pub(crate) fn keys(&self) -> usize {
        1 + usize::from(self.tenant.is_none()) + usize::from(self.time.is_some())
    }

    /// The role of the column at `index` in [`Self::wanted`].
    #[inline]
    pub(crate) fn role(&self, index: usize) -> ColumnRole {
        match index {
            0 => ColumnRole::Id,
            1 if self.tenant.is_none() => ColumnRole::Tenant,
            _ if index < self.keys() => ColumnRole::Time,
            _ if index < self.keys() + self.meters() => ColumnRole::Amount,
            _ => ColumnRole::Dimension,
        }
    }

    pub(crate) fn is_literal(&self, cell: &[u8]) -> bool {
        self.literals.iter().any(|text| text.as_bytes() == cell)
    }

    pub(crate) fn value_columns(&self) -> &[NamedColumn] {
        (self.readings.as_ref()).map_or(&[], |readings| &readings.values)
    }

    pub(crate) fn meters(&self) -> usize {
        self.value_columns().len()
    }

    /// The options for rows that turn out to be readings; `None` if the flags say what they are.
    pub(crate) fn for_readings(&self) -> Option<Self> {
        // A void reads the time among the cells that its rows show.
        let time = (!self.for_void).then(|| TimeOptions {
            column: "time".to_owned(),
            zone: None,
            format: None,
            suffix: None,
        });
        (self.readings.is_none() && self.id_column.is_none()).then(|| Self {
            time: self.time.clone().or(time),
            readings: Some(ReadingOptions {
                as_posted: !self.for_void,
                ..ReadingOptions::default()
            }),
            ..self.clone()
        })
    }

    #[inline]
    pub(crate) fn has_id_from_row(&self) -> bool {
        self.readings
            .as_ref()
            .is_some_and(|readings| readings.id_from_row)
    }

    #[inline]
    pub(crate) fn as_posted(&self) -> bool {
        self.readings
            .as_ref()
            .is_some_and(|readings| readings.as_posted)
    }

    /// The index of the time among [`Self::wanted`].
    #[inline]
    pub(crate) fn time_index(&self) -> Option<usize> {
        let index = 1 + usize::from(self.tenant.is_none());
        self.time.is_some().then_some(index)
    }
}

/// Parses the value of `--delimiter`.
///
/// # Errors
/// The text is not a usable delimiter.
pub fn parse_delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        b"comma" => Ok(b','),
        b"semicolon" => Ok(b';'),
        b"bar" | b"pipe" => Ok(b'|'),
        b"space" => Ok(b' '),
        &[byte] if !b"\"\r\n".contains(&byte) && !byte.is_ascii_alphanumeric() => Ok(byte),
        _ => Err("use one ASCII character such as ';', or the word tab".to_owned()),
    }
}

/// Parses the value of `--encoding`: a label of the WHATWG Encoding Standard, or Python's name.
///
/// # Errors
/// There is no such encoding.
pub fn parse_encoding(text: &str) -> Result<Encoding, String> {
    let label = match text.to_ascii_lowercase().replace(['-', '_'], "").as_str() {
        "utf8" | "utf8sig" => "utf-8",
        "utf16" | "utf16le" => "utf-16le",
        "utf16be" => "utf-16be",
        "latin1" => "latin1",
        "macroman" => "macintosh",
        "cp932" => "shift_jis",
        "cp936" => "gbk",
        "cp949" => "euc-kr",
        _ => text,
    };
    encoding_rs::Encoding::for_label_no_replacement(label.as_bytes())
        .ok_or_else(|| "use a name such as utf-8, utf-16le, windows-1252 or shift_jis".to_owned())
}
