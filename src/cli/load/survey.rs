//! Scans files before loading, to check or suggest a `--time-format`.
//!
//! Invariant: a scan posts nothing, restores each file's offset, and skips pipes.

use std::io::{Seek, SeekFrom};

use headcount_import::{Event, Input, ReadError, Survey};

use super::Load;
use super::files::Named;
use super::input::Polled;

/// Adds the times in the regular files among `files` to a survey.
pub(super) fn add_files<'f>(
    mut survey: Survey,
    files: impl Iterator<Item = &'f Named>,
    load: &Load,
) -> Result<Survey, ReadError> {
    for named in files {
        let (part, mut sink) = (named.part.as_ref(), |_: Event<'_>| load.check_stop());
        let add = |input: Input<'_>| {
            headcount_import::survey(survey.clone(), input, part, &load.options, &mut sink)
        };
        survey = read_ahead(named, load, add)?.unwrap_or(survey);
    }
    Ok(survey)
}

/// Lets `read` read a file before it is loaded; `None` if the file can't be read twice.
fn read_ahead<T>(
    named: &Named,
    load: &Load,
    read: impl FnOnce(Input<'_>) -> T,
) -> Result<Option<T>, ReadError> {
    let Some(mut file) = named.open_regular() else {
        return Ok(None);
    };
    let (start, check_stop) = (file.stream_position()?, || load.check_stop());
    let outcome = read(Input {
        name: &named.name,
        bytes: Box::new(Polled::new(&file, true, load, &check_stop)),
        file: Some(&file),
    });
    // Standard input shares its position with the descriptor that loads it.
    file.seek(SeekFrom::Start(start))?;
    load.report.progress.reset();
    load.check_stop().map(|()| Some(outcome))
}
