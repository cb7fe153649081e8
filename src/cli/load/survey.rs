//! Reads the times of files without loading them: to check `--time-format`, or to suggest one.
//!
//! Invariant: it posts nothing, and leaves each file where it was. Pipes are passed over.

use std::io::{Seek, SeekFrom};
use std::sync::atomic::Ordering;

use headcount_import::{Input, ReadError, Survey};

use super::Load;
use super::files::Named;
use super::input::Polled;

/// Adds the times of the regular ones of `files` to a survey.
pub(super) fn add_files<'f>(
    mut survey: Survey,
    files: impl Iterator<Item = &'f Named>,
    load: &Load,
) -> Result<Survey, ReadError> {
    let go_on = || match load.stop.load(Ordering::Relaxed) {
        true => Err(ReadError::Stopped),
        false => Ok(()),
    };
    for named in files {
        let Some(mut file) = named.open_regular() else {
            continue;
        };
        let start = file.stream_position()?;
        let input = Input {
            name: &named.name,
            bytes: Box::new(Polled::new(&file, true, load, &go_on)),
            file: Some(&file),
        };
        let part = named.part.as_ref();
        survey = headcount_import::survey(survey, input, part, &load.options, &mut |_| go_on());
        // Standard input shares its position with the descriptor that loads it.
        file.seek(SeekFrom::Start(start))?;
        go_on()?;
    }
    load.report.progress.reset();
    Ok(survey)
}
