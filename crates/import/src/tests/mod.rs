//! Files, and all that is read from them.
//!
//! Invariant: a small file gives the same whether it arrives at once or byte by byte.

mod amounts;
mod backlog;
mod containers;
mod delimited;
mod dimensions;
mod expanding;
mod json;
mod order;
mod parts;
mod ranges;
mod readings;
mod row_ids;
mod shapes;
mod spellings;
mod times;
mod totals;

use std::io::{self, Read, Seek, Write};

use proptest::prelude::*;

use crate::*;

const CLEAN: &str = "id,tenant\n1,café\n2,café\n";
const TWO: &[&str] = &["1@café", "2@café"];

struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(&mut into[..1])
    }
}

/// The end of an input that a signal has stopped.
struct Stopped;

impl Read for Stopped {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::other(FileReadError::Stopped))
    }
}

/// Options from words such as `id=user null=`. In the time format `as`, `_` is a space. The
/// word `unused` asks for the warnings about unused times and zones, `detected` for that line, and
/// `waits` for the line at which a pipe begins to wait.
fn options(words: &str) -> ImportOptions {
    let mut options = ImportOptions::default();
    for word in words.split_whitespace() {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        match key {
            "id" => options.id_column = Some(value.into()),
            "tenant" => options.tenant_column = Some(value.into()),
            "for" => options.tenant = Some(value.into()),
            "sheet" => options.sheet = Some(value.into()),
            "null" => options.nulls.push(value.into()),
            "quotes" => {
                options.quotes = Quotes::ALL
                    .into_iter()
                    .find(|quotes| quotes.name() == value)
                    .unwrap()
            }
            "no-header" => options.no_header = true,
            "skip" => options.skip_lines = value.parse().unwrap(),
            "delimiter" => options.delimiter = Some(parse_delimiter(value).unwrap()),
            "encoding" => options.encoding = Some(parse_encoding(value).unwrap()),
            "format" => {
                options.format = FileFormat::ALL
                    .into_iter()
                    .find(|format| format.name() == value)
            }
            "time" => {
                options.time = Some(TimeOptions {
                    column: value.into(),
                    zone: None,
                    format: None,
                    suffix: None,
                });
            }
            "tz" => options.time.as_mut().unwrap().zone = headcount_calendar::zone(value).ok(),
            "as" => {
                let format = TimeFormat::new(&value.replace('_', " ")).unwrap();
                options.time.as_mut().unwrap().format = Some(format);
            }
            "suffix" => {
                let suffix = TimeSuffix::ALL.into_iter().find(|one| one.name() == value);
                options.time.as_mut().unwrap().suffix = suffix;
            }
            "literal" => options.literals.push(value.into()),
            "unused" | "detected" | "waits" => {}
            _ => readings::set(options.readings.get_or_insert_default(), key, value),
        }
    }
    options
}

/// A line for each row and warning, and for the error at the end.
fn events(bytes: impl Read, words: &str) -> Vec<String> {
    let input = Input {
        name: "my file",
        bytes: Box::new(bytes),
        file: None,
    };
    events_of(input, None, words)
}

/// The same for a regular file, which can be read twice.
fn events_of_file(content: impl AsRef<[u8]>, words: &str) -> Vec<String> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(content.as_ref()).unwrap();
    file.rewind().unwrap();
    let input = Input {
        name: "my file",
        bytes: Box::new(&file),
        file: Some(&file),
    };
    events_of(input, None, words)
}

fn events_of(input: Input<'_>, part: Option<&FolderFile>, words: &str) -> Vec<String> {
    let mut told = Vec::new();
    let ended = read(input, part, &[], &options(words), &mut |event| {
        told.extend(match event {
            ReaderEvent::Warning {
                kind: Warning::UnusedTimes | Warning::UnusedZone,
                ..
            } if !words.contains("unused") => None,
            ReaderEvent::Item {
                id, tenant, time, ..
            } => Some(match time {
                Some(time) => format!("{id}@{tenant} {}", jiff::Timestamp::constant(time, 0)),
                None => format!("{id}@{tenant}"),
            }),
            ReaderEvent::Reading { reading, .. } => Some(readings::told(&reading)),
            ReaderEvent::Null => Some("null".to_owned()),
            ReaderEvent::LeftOut { meter, value } => Some(format!("without {meter} {value}")),
            ReaderEvent::Invalid { line, problem, .. } => Some(format!("{line}: {problem}")),
            ReaderEvent::Warning { line, kind, .. } => Some(format!("{line}? {kind:?}")),
            ReaderEvent::DimensionWarning {
                line, column, kind, ..
            } => Some(format!("{line}? {kind:?} in {column}")),
            ReaderEvent::Decided { line, flag, .. } => Some(format!("{line}= {flag}")),
            ReaderEvent::Waiting { line, .. } if words.contains("waits") => {
                Some(format!("{line} waits"))
            }
            ReaderEvent::Unit { line, unit } if unit.meter.is_empty() => {
                Some(format!("{line} in {}", unit.name))
            }
            ReaderEvent::NoField { name, .. } => Some(format!("no {name}")),
            ReaderEvent::Waiting { .. } | ReaderEvent::Unit { .. } => None,
            ReaderEvent::Member(name) => Some(format!("> {name}")),
            ReaderEvent::Detected(detected) if words.contains("detected") => {
                Some(detected.to_string())
            }
            ReaderEvent::Detected(_)
            | ReaderEvent::Shown(_)
            | ReaderEvent::Checking
            | ReaderEvent::End { .. } => None,
        });
        Ok(())
    });
    told.extend(ended.err().map(|error| format!("! {error}")));
    told
}

/// Compares all events. In `expected`, one `…` stands for any text.
#[track_caller]
fn compare(content: &[u8], told: &[String], expected: &[&str]) {
    let fits = |(told, expected): (&String, &&str)| match expected.split_once('…') {
        Some((start, end)) => told.starts_with(start) && told.ends_with(end),
        None => told == expected,
    };
    let is_right = told.len() == expected.len() && told.iter().zip(expected).all(fits);
    let shown = quote::shown(content);
    assert!(is_right, "{shown} gave {told:#?}, not {expected:#?}");
}

/// Compares the events of a regular file.
#[track_caller]
fn check_file(content: impl AsRef<[u8]>, words: &str, expected: &[&str]) {
    compare(content.as_ref(), &events_of_file(&content, words), expected);
}

/// Compares the events of a pipe.
#[track_caller]
fn check(content: impl AsRef<[u8]>, words: &str, expected: &[&str]) {
    let content = content.as_ref();
    let told = events(content, words);
    let shown = quote::shown(content);
    compare(content, &told, expected);
    if content.len() < 10_000 {
        assert_eq!(
            events(Trickle(content), words),
            told,
            "{shown}, byte by byte"
        );
    }
}

#[test]
fn a_stopped_input_yields_each_whole_row_and_not_the_unfinished_one() {
    for (content, words) in [
        ("tenant,id\na,1\na,23", ""),
        ("tenant;id\r\na;\"1\"\r\n", ""),
        ("1\n", "no-header for=a"),
        ("{\"id\":1}\n", "for=a"),
        ("[{\"id\":1},{\"id\":23", "for=a"),
    ] {
        let told = events(content.as_bytes().chain(Stopped), words);
        assert_eq!(told, ["1@a", "! the reading was stopped"], "{content}");
    }
    let told = events(b"id\n\"1\n2\n".chain(Stopped), "for=a");
    assert_eq!(
        told,
        ["! line 2: a quote is still open, so 2 lines are not loaded"]
    );
}

#[test]
fn suspicious_values_count_as_written_and_get_one_warning() {
    for (value, kind) in [
        ("5.0", "Decimal"),
        ("-5,00", "Decimal"),
        ("1,000", "Grouped"),
        ("=\"05\"", "Formula"),
        ("5\u{a0}", "Padded"),
        ("'-Nx3_a", "Escaped"),
        ("''=1", "Escaped"),
    ] {
        let told = [
            &*format!("2? {kind}"),
            &format!("{value}@a"),
            &format!("b@{value}"),
        ];
        check(format!("id;tenant\n{value};a\nb;{value}\n"), "", &told);
    }
    for value in [
        "007", "12e45", "10.0.0.0", "1.5", "nullable", "5.", "é", "#go!", "#FFF",
    ] {
        let told = format!("{value}@{value}");
        check(format!("id;tenant\n{value};{value}\n"), "", &[&told]);
    }
}

#[test]
fn a_value_that_stands_for_others_is_invalid_unless_it_is_literal_or_null() {
    for (values, kind) in [
        (
            &["NULL", "\\N", "NA", "nan", "-", "#N/A"][..],
            Suspect::Null,
        ),
        (&["1.23457E+15", "1,23457E+15", "1e+05"], Suspect::Exponent),
        (
            &["#NUM!", "#SPILL!", "#¿NOMBRE?", "#NV", "####", "Err:502"],
            Suspect::ErrorCell,
        ),
        (&["M\u{fffd}ller"], Suspect::Undecoded),
    ] {
        for value in values {
            let rows = format!("id;tenant\n{value};a\nb;{value}\n");
            let why = kind.message(value);
            let told = [&*format!("2: id {why}"), &format!("3: tenant {why}")];
            check(&rows, "", &told);
            check(&rows, "literal=other", &told);
            let told = [&*format!("{value}@a"), &format!("b@{value}")];
            check(&rows, &format!("literal={value}"), &told);
            check(&rows, &format!("null={value}"), &["null"; 2]);
        }
    }
    check(
        "id\n-\n",
        "for=t",
        &["2: id \"-\" looks like a missing value…add --literal=-"],
    );
    check(
        "id\n#NV\n",
        "for=t",
        &["2: id \"#NV\" looks like a spreadsheet's…--literal '#NV'"],
    );
}

proptest! {
    #[test]
    fn written_rows_round_trip(
        table in prop::collection::vec(("x[a\",;| é\\\\]{0,6}x", "[a\",;\t\r\n é]{0,6}"), 1..6),
        delimiter in "[,;\t|]",
        end in "\n|\r\n|\r",
    ) {
        let quoted = |text: &str| format!("\"{}\"", text.replace('"', "\"\""));
        let mut text = format!("note{delimiter}id{end}");
        for (id, note) in &table {
            text += &format!("{}{delimiter}{}{end}", quoted(note), quoted(id));
        }
        let objects = table.iter().map(|(id, note)| serde_json::json!({"a": [note], "id": id}));
        let expected: Vec<String> = table.iter().map(|(id, _)| format!("{id}@t")).collect();
        for text in [text, format!("{:#}", objects.collect::<serde_json::Value>())] {
            let mut told = events(Trickle(text.as_bytes()), "for=t");
            told.retain(|event| !event.ends_with("? QuotedRows"));
            prop_assert_eq!(&told, &expected);
        }
    }

    #[test]
    fn any_bytes_are_read_or_refused_however_they_arrive(
        head in prop::sample::select(vec!["id,tenant\n", "[{\"id\":1", "{\"id\":", "1,2,3,4,5"]),
        rest in prop::collection::vec(prop::sample::select(&b"a1\",; \r\n{}[]\\\xff"[..]), 1..40),
    ) {
        let bytes = [head.as_bytes(), &rest].concat();
        let told = events(&bytes[..], "");
        prop_assert!(!told.is_empty());
        prop_assert_eq!(events(Trickle(&bytes), "").len(), told.len());
    }
}
