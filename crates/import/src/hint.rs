//! Says what to try if a column is missing.
//!
//! Invariant: a guess is never applied, only suggested as a `--dry-run` command. Rows with the
//! same id count once, so only a name that clearly means an id is guessed for the id.

use std::collections::HashSet;
use std::fmt::Write;
use std::path::Path;

use headcount_model::{shell_flag, shell_word};

use crate::columns::{ColumnMap, is_among};
use crate::names::{NamePosition, find, is_named, parts};
use crate::quote::{listed, shown};
use crate::rows::RowValidator;
use crate::{Quotes, ReadingOptions, path_columns};

/// The most arguments that a suggested command repeats.
pub(crate) const ARGUMENTS_MAX: usize = 20;

/// For each column flag, substrings of likely column names, the likeliest first.
const GUESSES: [(&str, &str); 3] = [
    (
        "--id-column",
        "userid customerid eventid distinctid uuid user email id",
    ),
    (
        "--tenant-column",
        "tenant org account company workspace team project customer subject country",
    ),
    ("--time-column", "timestamp time date created occurred day"),
];

fn plain(name: &str) -> String {
    name.to_lowercase().replace(['_', ' ', '.', '-'], "")
}

/// Whether a name is exactly one of the guesses, such as `user` or `org`.
pub(crate) fn is_usual_name(name: &str) -> bool {
    let name = plain(name);
    (GUESSES.iter()).any(|(_, words)| words.split(' ').any(|word| word == name))
}

/// Whether a name means an id by any of the guesses.
pub(crate) fn is_likely_id(name: &str) -> bool {
    GUESSES[0].1.split(' ').any(|word| means_id(name, word))
}

/// Whether a name means an id by this guess. `user_agent`, `paid` and `tenant_id` do not.
fn means_id(name: &str, word: &str) -> bool {
    let joined = plain(name);
    if joined.contains("tenant") {
        return false;
    }
    let is_id_word = |word: &str| word.eq_ignore_ascii_case("id");
    let has_hump = (name.strip_suffix("Id").or(name.strip_suffix("ID")))
        .is_some_and(|start| start.ends_with(char::is_lowercase));
    let has_id_word = has_hump || name.split(['_', ' ', '.', '-', '$', '@']).any(is_id_word);
    let endings = [word, "id", "name", "key", "address"];
    match word {
        "id" => has_id_word,
        _ => joined.contains(word) && endings.iter().any(|ending| joined.ends_with(ending)),
    }
}

/// Finds the wanted columns in a header, or returns advice on a missing or duplicate column.
pub(crate) fn find_columns(names: &[String], rows: &RowValidator<'_>) -> Result<ColumnMap, String> {
    let found = ColumnMap::by(|name| find(names.iter().map(String::as_bytes), name), rows);
    found.map_err(|(name, found)| match found {
        NamePosition::Twice => format!("the header has the column {name} twice; rename one"),
        _ => missing("the header has no column", name, names, rows),
    })
}

/// The message about a column that is not among `names`.
pub(crate) fn missing(
    opening: &str,
    wanted: &str,
    names: &[String],
    rows: &RowValidator<'_>,
) -> String {
    missing_inside(opening, wanted, names, &[], rows)
}

/// Like [`missing`], for rows inside an object with the fields `around`. Those are never guessed,
/// because they would make that object the only row.
pub(crate) fn missing_inside(
    opening: &str,
    wanted: &str,
    names: &[String],
    around: &[String],
    rows: &RowValidator<'_>,
) -> String {
    let mut all = names.to_vec();
    all.extend(rows.path.names().map(str::to_owned));
    let mut text = format!(
        "{opening} {wanted}; it has {}. ",
        listed(&[around, &all].concat())
    );
    let around: HashSet<String> = around.iter().map(|name| name.to_lowercase()).collect();
    all.retain(|name| !around.contains(&name.to_lowercase()));
    let is_number = |text: &str| text.parse::<u128>().is_ok();
    let is_value = |name: &String| name.contains(|c: char| c.is_ascii_digit() || c == '@');
    let is_table = !matches!(rows.detected.format, "json" | "ndjson" | "parquet");
    if names.iter().any(|name| name.contains('\0')) {
        text += "If that is garbled, name the encoding, such as --encoding utf-16le. ";
    } else if names.iter().any(|name| name.contains('\u{fffd}')) {
        text += "If that is garbled, name the encoding, such as --encoding windows-1252. ";
    } else if let (Some(_), [_]) = (rows.detected.delimiter, names) {
        text += "If these are several, set --delimiter; if it is a value, --no-header. ";
    } else if is_table && (is_number(wanted) || names.iter().any(is_value)) {
        text += "If there is no header, use --no-header and number the columns from 1. ";
    }
    text += of_readings(wanted, rows);
    let argument = rows.path.argument.as_deref().unwrap_or(rows.name);
    let above = columns_above(argument, rows.path.argument.is_some());
    let known = all.len();
    all.extend(above.iter().map(|(name, _)| name.clone()));
    let mut flags = column_flags(&all, rows);
    let readings = rows.options.readings.iter();
    flags.extend(readings.flat_map(|options| reading_flags(options, wanted)));
    let is_needed = |name: &str| {
        let is_flagged =
            |(_, value): &(_, String)| parts(value).any(|part| is_named(name.as_bytes(), part));
        flags.iter().any(is_flagged)
            && !all[..known]
                .iter()
                .any(|column| is_named(column.as_bytes(), name))
    };
    let Some((name, folder)) = above.iter().find(|(name, _)| is_needed(name)) else {
        return text + "Try: " + &command(argument, &flags, rows);
    };
    let name = shown(name);
    let _ = write!(
        text,
        "{name} is in the path, which is read only below the named folder. "
    );
    text + "Try: " + &command(folder, &flags, rows)
}

/// What else may help if the rows are readings.
fn of_readings(wanted: &str, rows: &RowValidator<'_>) -> &'static str {
    let is_json = matches!(rows.detected.format, "json" | "ndjson");
    match &rows.options.readings {
        Some(_) if wanted == rows.wanted[0] => {
            "An id counts once, so each row needs its own; if it has none, use --id-from-row. "
        }
        Some(readings) if is_json && readings.values.iter().any(|meter| meter.column == wanted) => {
            "If only some rows have it, add --null ''. "
        }
        _ => "",
    }
}

/// The flags of readings, with a placeholder for the column that is `missing`.
fn reading_flags(options: &ReadingOptions, missing: &str) -> Vec<(&'static str, String)> {
    let values = options.values.iter().map(|named| ("--value-column", named));
    let dimensions = options.dimensions.iter();
    let columns = values.chain(dimensions.map(|named| ("--dimension-column", named)));
    let mut flags = Vec::from_iter(columns.map(|(flag, named)| {
        if named.column == missing {
            (flag, format!("{}=COLUMN", named.name))
        } else {
            (flag, format!("{}={}", named.name, named.column))
        }
    }));
    flags.extend(
        options
            .decimal
            .map(|point| ("--decimal", point.to_string())),
    );
    flags.extend((options.revision_column.clone()).map(|column| ("--revision-column", column)));
    flags.extend(
        options
            .revision
            .map(|revision| ("--revision", revision.to_string())),
    );
    flags
}

/// The partition columns in the path `argument` itself, each with its parent folder.
fn columns_above(argument: &str, is_folder: bool) -> Vec<(String, &str)> {
    let mut columns = Vec::new();
    let mut start = 0;
    for folder in argument.split_inclusive('/') {
        if let Some((name, _)) = path_columns::column(folder.as_bytes())
            && (is_folder || folder.ends_with('/'))
        {
            columns.push((name, if start == 0 { "." } else { &argument[..start] }));
        }
        start += folder.len();
    }
    columns
}

/// The flags of the wanted columns. For a missing column, guesses a likely name from `names`.
fn column_flags(names: &[String], rows: &RowValidator<'_>) -> Vec<(&'static str, String)> {
    let options = rows.options;
    let wanted = options.wanted();
    let mut free: Vec<&String> = names.iter().filter(|name| !rows.is_wanted(name)).collect();
    let containing = |name: &str, word: &str| plain(name).contains(word);
    // `org_id` is the tenant, if the rows need one and have no other.
    let lacks_tenant =
        options.tenant.is_none() && !is_among(names.iter().map(String::as_bytes), 1, rows);
    let named = |word| free.iter().copied().find(|name| containing(name, word));
    let tenant = (GUESSES[1].1.split(' ').find_map(named)).filter(|_| lacks_tenant);
    let is_read = |(flag, _): &(&str, &str)| *flag != GUESSES[1].0 || options.tenant.is_none();
    let guesses = GUESSES.into_iter().filter(is_read);
    let flags = guesses
        .enumerate()
        .take(options.keys())
        .skip(options.has_id_from_row().into())
        .map(|(index, (flag, words))| {
            let fits = |name: &String, word: &str| match index {
                0 => means_id(name, word) && (word != "id" || Some(name) != tenant),
                _ => containing(name, word),
            };
            let likely = |word| free.iter().position(|name| fits(name, word));
            match words.split(' ').find_map(likely) {
                _ if is_among(names.iter().map(String::as_bytes), index, rows) => {
                    (flag, wanted[index].to_owned())
                }
                // Don't guess: a customer id would count only one reading per customer.
                _ if index == 0 && options.meters() > 0 => (flag, "COLUMN".to_owned()),
                Some(at) => (flag, free.remove(at).clone()),
                None if flag == GUESSES[1].0 && free.is_empty() => ("--tenant", "NAME".to_owned()),
                None => (flag, "COLUMN".to_owned()),
            }
        });
    flags.collect()
}

/// Builds a command with these column flags. It is a dry run, because the columns are guessed.
fn command(file: &str, columns: &[(&str, String)], rows: &RowValidator<'_>) -> String {
    let options = rows.options;
    let mut text = format!("headcount load {}", files(file, &rows.path.arguments));
    let mut add = |flag: &str, value: &str| {
        let _ = write!(text, " {}", shell_flag(flag, value));
    };
    columns.iter().for_each(|(flag, value)| add(flag, value));
    let delimiter = options.delimiter.map(|byte| match byte {
        b'\t' => "tab".to_owned(),
        _ => char::from(byte).to_string(),
    });
    let skip_lines = (options.skip_lines > 0).then(|| options.skip_lines.to_string());
    let time = options.time.as_ref();
    let given = [
        ("--tenant", options.tenant.as_deref()),
        ("--format", options.format.map(crate::FileFormat::name)),
        ("--delimiter", delimiter.as_deref()),
        (
            "--encoding",
            options.encoding.map(|encoding| encoding.name()),
        ),
        (
            "--quotes",
            (options.quotes != Quotes::default()).then(|| options.quotes.name()),
        ),
        ("--sheet", options.sheet.as_deref()),
        ("--skip-lines", skip_lines.as_deref()),
        (
            "--tz",
            time.and_then(|time| time.zone.as_ref()?.iana_name()),
        ),
        (
            "--time-suffix",
            time.and_then(|time| Some(time.suffix?.name())),
        ),
        (
            "--time-format",
            time.and_then(|time| Some(time.format.as_ref()?.as_str())),
        ),
    ];
    for (flag, value) in given {
        value.into_iter().for_each(|value| add(flag, value));
    }
    options.nulls.iter().for_each(|null| add("--null", null));
    (options.literals.iter()).for_each(|text| add("--literal", text));
    if options.has_id_from_row() {
        text += " --id-from-row";
    }
    text + " --dry-run"
}

/// The words for `file` and the other arguments of the load. Too many get a placeholder, because a
/// command with only some would succeed without the rest.
fn files(file: &str, arguments: &[String]) -> String {
    if arguments.len() > ARGUMENTS_MAX {
        return "FILES".to_owned();
    }
    let is_other = |other: &&String| !Path::new(other).starts_with(file);
    let others = arguments
        .iter()
        .filter(is_other)
        .map(|other| shell_word(other));
    if arguments.len() < 2 {
        shell_word(file)
    } else if arguments.iter().any(|argument| argument == file) {
        Vec::from_iter(arguments.iter().map(|argument| shell_word(argument))).join(" ")
    } else {
        Vec::from_iter([shell_word(file)].into_iter().chain(others)).join(" ")
    }
}
