//! Times as users write them: the time of an event, and the buckets of a period in a zone.
//!
//! Invariant: nothing is guessed or rounded, and nothing depends on the machine: the zone data is
//! part of the program, and the present time is an argument.

mod event_time;
mod schedule;
mod utc_time;
mod zone;

pub use event_time::{
    Numbers, TimeError, event_quarter, looks_like_ticks, parse_instant, parse_instant_in,
    parse_instant_ms, parse_time, parse_time_us, parse_unix, with_milliseconds,
};
pub use schedule::{Asked, BucketStep, Resolution, Schedule, ScheduleError};
pub use utc_time::UtcTime;
pub use zone::{ZoneError, zone};
