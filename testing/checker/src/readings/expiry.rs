//! Which reads may be refused, and which must be, because their period has expired.
//!
//! Invariant: the model itself never expires a reading, so every answer from the horizon on is
//! compared with a service that keeps everything.

use super::{MeterRead, Readings};
use crate::{ORIGIN_S, QUARTER_S};

/// Horizons in Unix seconds: at the first readings, just after them, and at the next readings.
pub const HORIZONS_S: [u32; 3] = [ORIGIN_S, ORIGIN_S + 1, ORIGIN_S + QUARTER_S];

/// The greatest horizons that clients have sent, in Unix seconds; 0 for none.
#[derive(Debug, Clone, Copy, Default)]
pub struct Horizons {
    pub attempted_s: u32,
    pub acknowledged_s: u32,
}

impl Readings {
    /// Checks an answer with the status 410.
    pub fn judge_refusal(&self, read: &MeterRead) -> Result<(), String> {
        (read.from_s < self.horizons.attempted_s)
            .ok_or_else(|| format!("{} is refused, but has not expired", read.path))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_period_may_be_refused_after_an_attempt_and_must_be_after_an_acknowledgement() {
        let zero = json!({"exact": true, "total": "0", "groups": []});
        let [harmless, _, last] = HORIZONS_S;
        for (attempted_s, acknowledged_s, quarter, sum_and_refusal) in [
            (harmless, harmless, 0, [true, false]),
            (last, 0, 0, [true, true]),
            (last, last, 0, [false, true]),
            (last, last, 1, [true, false]),
        ] {
            let mut readings = Readings {
                horizons: Horizons {
                    attempted_s,
                    acknowledged_s,
                },
                ..Readings::default()
            };
            let read = readings.begin_at(0, quarter);
            let judged = [readings.judge(&read, &zero), readings.judge_refusal(&read)];
            assert_eq!(judged.map(|verdict| verdict.is_ok()), sum_and_refusal);
        }
    }
}
