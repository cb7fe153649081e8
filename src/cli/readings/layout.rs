//! The text of a list of readings, in each of its formats.
//!
//! Invariant: JSON has each entry as the service wrote it. CSV and tables escape user text, so it
//! never acts as a spreadsheet formula or a terminal command.

use std::collections::BTreeMap;
use std::fmt::Write;

use headcount_client::{ClientError, ListedReading, ReadingsPage};
use jiff::Timestamp;

use super::args::ReadingsFormat;
use crate::cli::counts::listing::{csv_field, visible};

const CSV_HEADER: &str = "tenant,id,time,revision,meter,value,dimensions\n";
const TABLE_HEADER: [&str; 6] = ["tenant", "time", "id", "revision", "values", "dimensions"];
/// The most characters to which a column is padded: one long id must not widen all lines.
const COLUMN_CHARS_MAX: usize = 48;

/// Writes the pages of one list.
pub(super) struct ReadingsLayout {
    format: ReadingsFormat,
    terminal: bool,
    listed: u64,
    /// The table's column widths, which only grow from page to page.
    widths: [usize; TABLE_HEADER.len()],
    /// The output buffer, reused for each page.
    text: String,
}

impl ReadingsLayout {
    pub(super) fn new(format: ReadingsFormat, terminal: bool) -> Self {
        Self {
            format,
            terminal,
            listed: 0,
            widths: Default::default(),
            text: String::new(),
        }
    }

    /// The number of readings so far.
    pub(super) fn listed(&self) -> u64 {
        self.listed
    }

    /// The text of some pages.
    pub(super) fn pages(&mut self, pages: &[ReadingsPage]) -> Result<&str, ClientError> {
        self.text.clear();
        pages.iter().try_for_each(|page| self.add(page))?;
        Ok(&self.text)
    }

    /// The head waits for the first reading, so that a failure leaves nothing that looks like an
    /// empty list.
    fn add(&mut self, page: &ReadingsPage) -> Result<(), ClientError> {
        if page.json().len() == 0 {
            return Ok(());
        } else if self.listed == 0 {
            self.text += self.head();
        }
        match self.format {
            ReadingsFormat::Json | ReadingsFormat::Ndjson => self.json(page),
            ReadingsFormat::Csv => self.csv(&page.tenant, &page.readings()?),
            ReadingsFormat::Table => self.table(&page.tenant, &page.readings()?),
        }
        self.listed += page.json().len() as u64;
        Ok(())
    }

    /// The footer of a complete list.
    pub(super) fn tail(&self, exact: bool, horizon: Option<Timestamp>) -> String {
        let expired = horizon.map_or(String::new(), |at| format!(",\"expired_before\":\"{at}\""));
        let head = if self.listed == 0 { self.head() } else { "" };
        match self.format {
            ReadingsFormat::Json => format!("{head}],\"exact\":{exact}{expired}}}\n"),
            _ => head.to_owned(),
        }
    }

    fn head(&self) -> &'static str {
        match self.format {
            ReadingsFormat::Csv => CSV_HEADER,
            ReadingsFormat::Json => "{\"readings\":[",
            ReadingsFormat::Table | ReadingsFormat::Ndjson => "",
        }
    }

    fn json(&mut self, page: &ReadingsPage) {
        let opening = format!("{{\"tenant\":{},", serde_json::json!(page.tenant));
        let is_array = self.format == ReadingsFormat::Json;
        for (entry, index) in page.json().zip(self.listed..) {
            self.text.extend((is_array && index > 0).then_some(','));
            self.text += &opening;
            self.text += &entry[1..];
            self.text.extend((!is_array).then_some('\n'));
        }
    }

    /// Writes a row per value, with the dimensions as JSON. The columns must be fixed, because the
    /// header is printed before all meters and dimensions are known.
    fn csv(&mut self, tenant: &str, readings: &[ListedReading]) {
        let terminal = self.terminal;
        let field = |text: &str| csv_field(&visible(text, terminal)).into_owned();
        let tenant = field(tenant);
        for reading in readings {
            let ListedReading { time, revision, .. } = reading;
            let id = field(reading.id.as_deref().unwrap_or_default());
            // Serializing fails only for maps with keys that are not strings.
            let dimensions = field(&serde_json::to_string(&reading.dimensions).unwrap_or_default());
            for (meter, value) in &reading.values {
                let meter = field(meter);
                let _ = writeln!(
                    self.text,
                    "{tenant},{id},{time},{revision},{meter},{value},{dimensions}"
                );
            }
        }
    }

    fn table(&mut self, tenant: &str, readings: &[ListedReading]) {
        let cells = |reading: &ListedReading| {
            let cells = [
                tenant,
                &reading.time,
                reading.id.as_deref().unwrap_or("(hashed)"),
                &reading.revision.to_string(),
                &pairs(&reading.values),
                &pairs(&reading.dimensions),
            ];
            cells.map(|cell| visible(cell, self.terminal).into_owned())
        };
        let header = (self.listed == 0).then(|| TABLE_HEADER.map(str::to_owned));
        let rows = Vec::from_iter(header.into_iter().chain(readings.iter().map(cells)));
        for row in &rows {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = cell.chars().count().clamp(*width, COLUMN_CHARS_MAX);
            }
        }
        for row in &rows {
            for (cell, width) in row.iter().zip(self.widths) {
                let _ = write!(self.text, "{cell:<width$}  ");
            }
            self.text.truncate(self.text.trim_end_matches(' ').len());
            self.text.push('\n');
        }
    }
}

fn pairs(all: &BTreeMap<String, String>) -> String {
    Vec::from_iter(all.iter().map(|(name, text)| format!("{name}={text}"))).join(", ")
}
