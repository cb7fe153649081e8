//! Takes an input through decompression and decoding to the reader of its format.
//!
//! Invariant: files in a folder or an archive are read like files given directly, except for the
//! partition columns in their paths, and except that a README or a manifest is skipped.

use std::fs::File;
use std::io::{Read, Seek};

use crate::archive::{self, Archive, ArchiveMember};
use crate::buffer::Buffer;
use crate::hint::ARGUMENTS_MAX;
use crate::path_columns::PathColumns;
use crate::quote::shown;
use crate::rows::RowValidator;
use crate::seekable::{self, ReadAt};
use crate::source::{Earlier, InputSource};
use crate::{
    FileFormat, FileReadError, FolderFile, ImportOptions, Input, ReaderEvent, Sink, Warning,
    binary, companion, decode, decompress, json, table,
};

/// Maximum size in bytes of the temporary copy of a workbook or of Parquet in an archive.
const MEMBER_COPY_BYTES_MAX: u64 = 4 << 30;

/// Reads an input to its end, with the columns of its path if it is a `part` of a folder. A command
/// that an error suggests names all `arguments` of the load, so that following it leaves no file
/// out.
///
/// # Errors
/// The rest of the input can't be read, or the sink has returned an error.
pub fn read(
    Input { name, bytes, file }: Input<'_>,
    part: Option<&FolderFile>,
    arguments: &[String],
    options: &ImportOptions,
    sink: Sink<'_>,
) -> Result<(), FileReadError> {
    let mut path = part.map(|part| part.columns.clone()).unwrap_or_default();
    path.arguments = arguments.iter().take(ARGUMENTS_MAX + 1).cloned().collect();
    let for_readings = options.for_readings();
    let source = InputSource {
        name,
        options,
        for_readings: for_readings.as_ref(),
        path: &path,
        is_member: false,
        earlier: Earlier::Unknown,
    };
    if let (Some(_), Some(file)) = (part, file)
        && skips_part(source, ReadAt::new(file, 0), sink)?
    {
        return Ok(());
    }
    // Standard input may be a file that the shell has partly consumed.
    let start = file.and_then(|mut file| Some((file, file.stream_position().ok()?)));
    let again = start.map(|(file, start)| {
        move |sink: Sink<'_>| read_plainly(source, ReadAt::new(file, start), sink)
    });
    let earlier = again
        .as_ref()
        .map_or(Earlier::Unknown, |read_again| Earlier::Ask(read_again));
    read_file(InputSource { earlier, ..source }, bytes, file, sink)
}

/// Whether a file of a folder or an archive is skipped, because it only describes the others.
fn skips_part(
    source: InputSource<'_>,
    bytes: impl Read,
    sink: Sink<'_>,
) -> Result<bool, FileReadError> {
    if let Some(log) = source.path.log {
        return Err(FileReadError::File(format!(
            "it belongs to a table with the log {log}, which is not read, so that removed and \
             uncommitted files would count; export the table, or name its current files"
        )));
    }
    if !companion::is_named_so(source.name) {
        return Ok(false);
    }
    let earlier = Earlier::Probe;
    let probed = read_file(
        InputSource { earlier, ..source },
        Box::new(bytes),
        None,
        &mut |event| match event {
            ReaderEvent::Item { .. } => Err(FileReadError::Stopped),
            _ => Ok(()),
        },
    );
    if matches!(probed, Err(FileReadError::Stopped)) {
        return Ok(false);
    }
    let example = &shown(source.name.rsplit('/').next().unwrap_or_default());
    let line = 1;
    let kind = Warning::Skipped;
    sink(ReaderEvent::Warning {
        line,
        kind,
        example,
    })
    .map(|()| true)
}

/// The read-ahead pass of [`Earlier::Ask`], which accepts only plain rows.
fn read_plainly(
    source: InputSource<'_>,
    bytes: impl Read,
    sink: Sink<'_>,
) -> Result<(), FileReadError> {
    let source = InputSource {
        path: &PathColumns::default(),
        earlier: Earlier::Asked,
        ..source
    };
    read_file(source, Box::new(bytes), None, sink)
}

fn read_file(
    source: InputSource<'_>,
    bytes: Box<dyn Read + '_>,
    file: Option<&File>,
    sink: Sink<'_>,
) -> Result<(), FileReadError> {
    let (mut bytes, compression) = decompress::open(Buffer::new(bytes))?;
    let file = file.filter(|_| compression.is_none());
    let compression = compression.or(source.is_member.then_some("zip"));
    let is_zip = archive::begins(bytes.head()?);
    let named = source.options.format;
    let Some(format) = binary::detect(bytes.head()?, named)?.or(is_zip.then_some(FileFormat::Xlsx))
    else {
        let (mut text, encoding) = decode::open(bytes, source.options.encoding)?;
        let mut rows = RowValidator::new(source, sink);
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
            (true, _, None | Some(FileFormat::Xlsx)) => None,
            (true, ..) => Some("the file is a workbook; omit --format"),
            (false, true, _) => Some("it is an archive in an archive; unpack the outer one first"),
            (false, false, _) => return read_archive(source, archive, sink),
        };
        why.map_or(Ok(()), |why| Err(FileReadError::File(why.to_owned())))?;
    }
    let mut rows = RowValidator::new(source, sink);
    rows.detected.compression = compression;
    let read = binary::read(format, file, &mut rows);
    rows.finish(read)
}

fn read_text(text: &mut Buffer<'_>, rows: &mut RowValidator<'_>) -> Result<(), FileReadError> {
    while rows.lines < rows.options.skip_lines && text.has_more()? {
        text.skip_line()?;
        rows.lines += 1;
    }
    let format = match rows.options.format {
        Some(FileFormat::Ndjson | FileFormat::Json) => None,
        _ => table::detect::row_format(text, rows)?,
    };
    match format {
        Some(format) => table::delimited::read(text, format, rows),
        None => json::read(text, rows),
    }
}

fn read_archive(
    outer: InputSource<'_>,
    mut archive: Archive<'_>,
    sink: Sink<'_>,
) -> Result<(), FileReadError> {
    for member in archive.members()? {
        let name = &format!("{}/{}", outer.name, member.path.join("/"));
        sink(ReaderEvent::Member(name))?;
        archive.check(&member, sink)?;
        let mut path = outer.path.below(outer.name, folders(&member))?;
        path.log = member.log.or(path.log);
        let source = InputSource {
            name,
            path: &path,
            is_member: true,
            ..outer
        };
        if skips_part(source, archive.clone().bytes(&member)?, sink)? {
            continue;
        }
        let again = |sink: Sink<'_>| read_plainly(source, archive.clone().bytes(&member)?, sink);
        let earlier = Earlier::Ask(&again);
        let mut reading = archive.clone();
        let bytes = Box::new(reading.bytes(&member)?);
        read_file(InputSource { earlier, ..source }, bytes, None, sink)?;
    }
    Ok(())
}

fn folders(member: &ArchiveMember) -> impl Iterator<Item = &[u8]> {
    let folders = member.path.iter().take(member.path.len().saturating_sub(1));
    folders.map(String::as_bytes)
}
