//! Takes an input through decompression and decoding to the reader of its format.
//!
//! Invariant: files in a folder or an archive are read like files given directly, except for the
//! partition columns in their paths.

use std::fs::File;
use std::io::{Read, Seek};

use crate::archive::{self, Archive, Member};
use crate::buffer::Buffer;
use crate::hint::ARGUMENTS_MAX;
use crate::json::posted::NOT_JSON;
use crate::path_columns::PathColumns;
use crate::rows::Rows;
use crate::seekable::{self, ReadAt};
use crate::source::{Earlier, Source};
use crate::{
    Event, Format, Input, Options, Part, ReadError, Sink, Survey, binary, decode, decompress, json,
    table,
};

/// Maximum size in bytes of the temporary copy of a workbook or of Parquet in an archive.
const MEMBER_COPY_BYTES_MAX: u64 = 4 << 30;

/// Reads an input to its end.
///
/// # Errors
/// The rest of the input can't be read, or the sink has returned an error.
pub fn read<'a>(input: Input<'a>, options: &'a Options, sink: Sink<'a>) -> Result<(), ReadError> {
    read_part(input, None, options, sink)
}

/// Reads an input as [`read`] does, with the columns of its path if it is a `part` of a folder.
///
/// # Errors
/// As for [`read`].
pub fn read_part(
    input: Input<'_>,
    part: Option<&Part>,
    options: &Options,
    sink: Sink<'_>,
) -> Result<(), ReadError> {
    read_part_among(input, part, &[], options, sink)
}

/// Reads an input as [`read_part`] does. A command that an error suggests names all `arguments` of
/// the load, so that following it leaves no file out.
///
/// # Errors
/// As for [`read`].
pub fn read_part_among(
    input: Input<'_>,
    part: Option<&Part>,
    arguments: &[String],
    options: &Options,
    sink: Sink<'_>,
) -> Result<(), ReadError> {
    let mut path = part.map(|part| part.columns.clone()).unwrap_or_default();
    path.arguments = arguments.iter().take(ARGUMENTS_MAX + 1).cloned().collect();
    let mut survey = None;
    let read = read_input(input, Some(&path), options, &mut survey, sink);
    survey.map_or(read, |survey| Err(ReadError::NeedsFormat(Box::new(survey))))
}

/// Adds the times of an input to a survey, as far as it can be read. The sink gets only
/// [`Event::Checking`].
#[must_use]
pub fn survey(
    survey: Survey,
    input: Input<'_>,
    part: Option<&Part>,
    options: &Options,
    sink: Sink<'_>,
) -> Survey {
    let mut survey = Some(survey);
    // The real load meets any error at the same row, and reports it then.
    let _ = read_input(
        input,
        part.map(|part| &part.columns),
        options,
        &mut survey,
        sink,
    );
    survey.unwrap_or_default()
}

fn read_input(
    input: Input<'_>,
    path: Option<&PathColumns>,
    options: &Options,
    survey: &mut Option<Survey>,
    sink: Sink<'_>,
) -> Result<(), ReadError> {
    let (Input { name, bytes, file }, none) = (input, PathColumns::default());
    let source = Source {
        name,
        options,
        path: path.unwrap_or(&none),
        is_member: false,
        earlier: Earlier::Unknown,
    };
    // Standard input may be a file that the shell has partly consumed.
    let start = file.and_then(|mut file| Some((file, file.stream_position().ok()?)));
    let again = start.map(|(file, start)| {
        move |sink: Sink<'_>| read_plainly(source, ReadAt::new(file, start), sink)
    });
    let earlier = again
        .as_ref()
        .map_or(Earlier::Unknown, |read_again| Earlier::Ask(read_again));
    read_file(Source { earlier, ..source }, bytes, file, survey, sink)
}

/// The read-ahead pass of [`Earlier::Ask`], which accepts only plain rows.
fn read_plainly(source: Source<'_>, bytes: impl Read, sink: Sink<'_>) -> Result<(), ReadError> {
    let source = Source {
        path: &PathColumns::default(),
        earlier: Earlier::Asked,
        ..source
    };
    read_file(source, Box::new(bytes), None, &mut None, sink)
}

fn read_file(
    source: Source<'_>,
    bytes: Box<dyn Read + '_>,
    file: Option<&File>,
    survey: &mut Option<Survey>,
    sink: Sink<'_>,
) -> Result<(), ReadError> {
    let (mut bytes, compression) = decompress::open(Buffer::new(bytes))?;
    let file = file.filter(|_| compression.is_none());
    let compression = compression.or(source.is_member.then_some("zip"));
    let is_zip = archive::begins(bytes.head()?);
    let named = source.options.format;
    let Some(format) = binary::detect(bytes.head()?, named)?.or(is_zip.then_some(Format::Xlsx))
    else {
        let (mut text, encoding) = decode::open(bytes, source.options.encoding)?;
        let mut rows = Rows::new(source, survey, sink);
        (rows.detected.compression, rows.detected.encoding) = (compression, Some(encoding.name()));
        let read = read_text(&mut text, &mut rows);
        return rows.finish(read);
    };
    let bytes_max = if source.is_member {
        MEMBER_COPY_BYTES_MAX
    } else {
        u64::MAX
    };
    let file = seekable::open(bytes, file, bytes_max)?;
    if is_zip {
        let archive = Archive::open(&file)?;
        let why = match (archive.is_document(), source.is_member, named) {
            (true, _, None | Some(Format::Xlsx)) => None,
            (true, ..) => Some("the file is a workbook; omit --format"),
            (false, true, _) => Some("it is an archive in an archive; unpack the outer one first"),
            (false, false, _) => return read_archive(source, archive, survey, sink),
        };
        why.map_or(Ok(()), |why| Err(ReadError::File(why.to_owned())))?;
    }
    if source.options.as_posted() {
        return Err(ReadError::File(NOT_JSON.to_owned()));
    }
    let mut rows = Rows::new(source, survey, sink);
    rows.detected.compression = compression;
    let read = binary::read(format, file, &mut rows);
    rows.finish(read)
}

fn read_text(text: &mut Buffer<'_>, rows: &mut Rows<'_>) -> Result<(), ReadError> {
    while rows.lines < rows.options.skip_lines && text.has_more()? {
        text.skip_line()?;
        rows.lines += 1;
    }
    let layout = match rows.options.format {
        Some(Format::Ndjson | Format::Json) => None,
        named if rows.options.as_posted() => match text.head()?.trim_ascii_start().first() {
            None | Some(b'{' | b'[') if named.is_none() => None,
            _ => return Err(ReadError::File(NOT_JSON.to_owned())),
        },
        _ => table::detect::layout(text, rows)?,
    };
    match layout {
        Some(layout) => table::delimited::read(text, layout, rows),
        None => json::read(text, rows),
    }
}

fn read_archive(
    outer: Source<'_>,
    mut archive: Archive<'_>,
    survey: &mut Option<Survey>,
    sink: Sink<'_>,
) -> Result<(), ReadError> {
    for member in archive.members()? {
        let name = &format!("{}/{}", outer.name, member.path.join("/"));
        if survey.is_none() {
            sink(Event::Member(name))?;
            archive.check(&member, sink)?;
        }
        let mut path = outer.path.below(outer.name, folders(&member))?;
        path.log = member.log.or(path.log);
        let source = Source {
            name,
            path: &path,
            is_member: true,
            ..outer
        };
        let again = |sink: Sink<'_>| read_plainly(source, archive.clone().bytes(&member)?, sink);
        let earlier = Earlier::Ask(&again);
        let mut reading = archive.clone();
        let bytes = Box::new(reading.bytes(&member)?);
        read_file(Source { earlier, ..source }, bytes, None, survey, sink)?;
    }
    Ok(())
}

fn folders(member: &Member) -> impl Iterator<Item = &[u8]> {
    let folders = member.path.iter().take(member.path.len().saturating_sub(1));
    folders.map(String::as_bytes)
}
