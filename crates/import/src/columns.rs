//! Finds columns by name, and says what to try if one is missing.
//!
//! Invariant: an exact name wins over one in another case. A guess is only ever suggested.

use std::fmt::Write;

use headcount_model::BYTE_ORDER_MARK;

use crate::Quotes;
use crate::event::shown;
use crate::rows::Rows;

/// Maximum number of names that a message lists.
const LISTED_MAX: usize = 100;
/// The flags of the wanted columns, and parts of likely names, the likeliest first.
const GUESSES: [(&str, &str); 3] = [
    (
        "--id-column",
        "userid customerid eventid distinctid uuid user email id",
    ),
    (
        "--tenant-column",
        "tenant org account company workspace team project customer country",
    ),
    ("--time-column", "timestamp time date created occurred day"),
];

/// Where a name is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Found {
    Nowhere,
    At(usize),
    Twice,
}

/// Whether a cell is a name, in any case. Joined files have byte order marks in their middle.
#[inline]
pub(crate) fn is_named(cell: &[u8], name: &str) -> bool {
    let cell = cell
        .strip_prefix(BYTE_ORDER_MARK.as_bytes())
        .unwrap_or(cell)
        .trim_ascii();
    if name.is_ascii() {
        return cell.eq_ignore_ascii_case(name.trim_ascii().as_bytes());
    }
    let lower = name.chars().flat_map(char::to_lowercase);
    str::from_utf8(cell).is_ok_and(|cell| cell.chars().flat_map(char::to_lowercase).eq(lower))
}

pub(crate) fn find<'a>(names: impl Iterator<Item = &'a [u8]> + Clone, wanted: &str) -> Found {
    fn only(matches: impl Iterator<Item = bool>) -> Found {
        let mut places = matches.enumerate().filter(|(_, is_match)| *is_match);
        match (places.next(), places.next()) {
            (None, _) => Found::Nowhere,
            (Some((at, _)), None) => Found::At(at),
            _ => Found::Twice,
        }
    }
    match only(names.clone().map(|name| name == wanted.as_bytes())) {
        Found::Nowhere => only(names.map(|name| is_named(name, wanted))),
        found => found,
    }
}

/// The places of the wanted columns among `names`, or the message about one that has none.
pub(crate) fn places(names: &[String], rows: &Rows<'_>) -> Result<Vec<usize>, String> {
    let place = |wanted| match find(names.iter().map(String::as_bytes), wanted) {
        Found::At(at) => Ok(at),
        Found::Twice => Err(format!(
            "the header has the column {wanted} twice; rename one"
        )),
        Found::Nowhere => Err(missing("the header has no column", wanted, names, rows)),
    };
    rows.options.wanted().into_iter().map(place).collect()
}

pub(crate) fn listed(names: &[String]) -> String {
    let mut text = names
        .iter()
        .take(LISTED_MAX)
        .map(shown)
        .collect::<Vec<_>>()
        .join(" ");
    if names.len() > LISTED_MAX {
        let _ = write!(text, " and {} more", names.len() - LISTED_MAX);
    }
    text
}

/// The message about a column that is not among `names`.
pub(crate) fn missing(opening: &str, wanted: &str, names: &[String], rows: &Rows<'_>) -> String {
    let mut text = format!("{opening} {wanted}; it has {}. ", listed(names));
    let is_number = |text: &str| text.parse::<u128>().is_ok();
    if names.iter().any(|name| name.contains(['\u{fffd}', '\0'])) {
        text += "If that is garbled, name the encoding, such as --encoding windows-1252. ";
    } else if let (Some(_), [_]) = (rows.detected.delimiter, names) {
        text += "If these are several, set --delimiter; if it is a value, --no-header. ";
    } else if is_number(wanted) || names.iter().any(|name| is_number(name)) {
        text += "If there is no header, use --no-header and number the columns from 1. ";
    }
    text + "Try: " + &command(names, rows)
}

/// A command with likely columns. It is a dry run, because they are guessed.
fn command(names: &[String], rows: &Rows<'_>) -> String {
    let options = rows.options;
    let mut text = format!("headcount load {}", quoted(rows.name));
    let mut add = |flag: &str, value: &str| {
        let joint = if value.starts_with('-') { '=' } else { ' ' };
        let _ = write!(text, " {flag}{joint}{}", quoted(value));
    };
    let wanted = options.wanted();
    let is_wanted = |name: &&String| wanted.iter().any(|it| is_named(name.as_bytes(), it));
    let mut free: Vec<&String> = names.iter().filter(|name| !is_wanted(name)).collect();
    let is_read = |(flag, _): &(&str, &str)| *flag != GUESSES[1].0 || options.tenant.is_none();
    for (wanted, (flag, words)) in wanted.iter().zip(GUESSES.into_iter().filter(is_read)) {
        let plain = |name: &str| name.to_lowercase().replace(['_', ' ', '.', '-'], "");
        let likely = |word| free.iter().position(|name| plain(name).contains(word));
        match words.split(' ').find_map(likely) {
            _ if names.iter().any(|name| is_named(name.as_bytes(), wanted)) => add(flag, wanted),
            Some(at) => add(flag, free.remove(at)),
            None if flag == GUESSES[1].0 && free.is_empty() => add("--tenant", "NAME"),
            None => add(flag, "COLUMN"),
        }
    }
    let delimiter = options.delimiter.map(|byte| match byte {
        b'\t' => "tab".to_owned(),
        _ => char::from(byte).to_string(),
    });
    let skip_lines = (options.skip_lines > 0).then(|| options.skip_lines.to_string());
    let time = options.time.as_ref();
    let given = [
        ("--tenant", options.tenant.as_deref()),
        ("--format", options.format.map(crate::Format::name)),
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
        ("--tz", time.and_then(|it| it.zone.as_ref()?.iana_name())),
        (
            "--time-format",
            time.and_then(|it| Some(it.format.as_ref()?.as_str())),
        ),
    ];
    for (flag, value) in given {
        value.into_iter().for_each(|value| add(flag, value));
    }
    options.nulls.iter().for_each(|null| add("--null", null));
    text + " --dry-run"
}

/// A text as one word of a shell, without what a terminal would act on.
fn quoted(text: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "_-./".contains(letter);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!(
            "'{}'",
            text.replace('\'', "'\\''").replace(char::is_control, "?")
        ),
    }
}
