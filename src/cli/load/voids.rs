//! Guards a void of items against rows that mean something else: readings, or one period's events.
//!
//! Invariant: regular files are checked to their end before anything is posted, because a void is
//! permanent. A pipe is checked row by row.

use headcount_import::{Event, ReadError, Warning};

use super::Load;
use super::files::Named;
use super::survey::read_ahead;

const ARE_READINGS: &str = "the rows look like readings, but this would void the items and events \
    with the same ids; add --readings. If you do mean items, name their ids with --id-column. A \
    void cannot be undone";

const HAS_TIMES: &str = "the rows have times, but a void has none: each id leaves every period, \
    also earlier and later ones, and can never count again";

/// Refuses readings, and warns of times.
pub(super) fn check(event: &Event<'_>, load: &Load) -> Result<(), ReadError> {
    match *event {
        Event::Warning {
            line,
            kind: Warning::UnusedValues,
            ..
        } if load.args.id_column.is_none() => {
            return Err(ReadError::Line(line, ARE_READINGS.to_owned()));
        }
        Event::Warning {
            kind: Warning::UnusedTimes,
            ..
        }
        | Event::Item { time: Some(_), .. }
            if load.report.is_first(Warning::UnusedTimes) =>
        {
            load.report.caution(HAS_TIMES)
        }
        _ => {}
    }
    Ok(())
}

/// Applies [`check`] to a regular file. The load reports any other fault when it gets there.
pub(super) fn check_file(named: &Named, load: &Load) -> Result<(), ReadError> {
    let mut refusal = None;
    read_ahead(named, load, |input| {
        let _ =
            headcount_import::read_part(input, named.part.as_ref(), &load.options, &mut |event| {
                if let Err(error) = check(&event, load) {
                    refusal = Some(error);
                    return Err(ReadError::Stopped);
                }
                load.check_stop()
            });
    })?;
    refusal.map_or(Ok(()), Err)
}
