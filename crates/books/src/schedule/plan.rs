//! Decides what a run closes, from its flags and the earlier closings.
//!
//! Invariant: the periods of a folder have neither gaps nor overlaps, and share one zone and one
//! selection of tenants.

use headcount_calendar::zone;
use headcount_model::{DIMENSIONS_MAX, shell_flag};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::dates::Dates;
use crate::format::charge::Charge;
use crate::format::manifest::{ClosingManifest, FolderTenants, Period, VERSION, instant};

/// The maximum number of meters in a period, which is the limit of a list request.
const METERS_MAX: usize = 256;
/// Follows every refusal that suggests `--final-before`.
const FINAL_RISK: &str =
    "Making a period final cannot be undone, and its late readings are never billed";

/// The flags of a run. Omitted flags default to the previous closing's values.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// The beginning: a date in the zone, or an instant.
    pub from: Option<String>,
    /// The exclusive end.
    pub to: String,
    /// The time zone. A new folder defaults to UTC.
    pub tz: Option<TimeZone>,
    /// The tenants. A new folder defaults to all tenants.
    pub tenants: Option<FolderTenants>,
    /// [Charges](Charge) to bill in addition to the previous closing's.
    pub meters: Vec<String>,
    /// Charges that end with the previous period, or have ended before.
    pub stopped_meters: Vec<String>,
    /// The dimensions to group by.
    pub by: Option<Vec<String>>,
    /// Further meters that are free in each period that does not bill them.
    pub ignored_meters: Vec<String>,
    /// Whether that holds for every meter from now on.
    pub ignores_other_meters: bool,
    /// The end of the last period that becomes final.
    pub final_before: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ClosingPlan {
    /// The closing at this index already has the requested end.
    Repeat(usize),
    /// A new closing, without its results and hashes.
    New(Box<ClosingManifest>),
}

fn deduplicated(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut all = Vec::new();
    for name in names {
        all.extend((!all.contains(&name)).then_some(name));
    }
    all
}

impl Request {
    /// Returns the folder's zone and tenants. Flags cannot change them after the first closing.
    fn fixed(&self, first: Option<&ClosingManifest>) -> Result<(TimeZone, FolderTenants), String> {
        let Some(first) = first else {
            let all = FolderTenants::Prefix(String::new());
            let zone = self.tz.clone().unwrap_or(TimeZone::UTC);
            return Ok((zone, self.tenants.clone().unwrap_or(all)));
        };
        let differs = |flag: &str, fixed: &dyn std::fmt::Display| {
            format!("{flag} differs from this folder's {fixed}; omit it, or use another folder")
        };
        if (self.tz.as_ref()).is_some_and(|tz| tz.iana_name() != Some(&first.tz)) {
            return Err(differs("--tz", &first.tz));
        } else if let Some(given) = self
            .tenants
            .as_ref()
            .filter(|given| **given != first.tenants)
        {
            return Err(differs(&given.to_string(), &first.tenants));
        }
        let zone = zone(&first.tz).map_err(|error| error.to_string())?;
        Ok((zone, first.tenants.clone()))
    }

    /// Plans the run, given the existing closings and the current time.
    pub(crate) fn plan(
        &self,
        closings: &[&ClosingManifest],
        now: Timestamp,
    ) -> Result<ClosingPlan, String> {
        let (zone, tenants) = self.fixed(closings.first().copied())?;
        self.check_stops(closings)?;
        let dates = Dates::new(&zone, closings);
        let given = self.from.as_deref();
        let to = dates.end(&self.to, given)?;
        let given = given.map(|from| dates.start(from)).transpose()?;
        let repeated =
            (closings.iter()).position(|closing| instant(&closing.period.to) == instant(&to));
        let last = closings.last().map(|closing| &closing.period);
        let due = repeated.map(|at| &closings[at].period.from);
        let from = match (due.or(last.map(|period| &period.to)), given) {
            (Some(due), Some(given)) if instant(due) != instant(&given) => {
                let hint = if instant(&given) > instant(due) && repeated.is_none() {
                    "if it is right, a closing is missing from the folder"
                } else {
                    "a period is closed only once"
                };
                return Err(format!("--from is {given}, but must be {due}; {hint}"));
            }
            (Some(due), _) => due.clone(),
            (None, given) => given.ok_or("the first closing of a folder needs --from")?,
        };
        let final_before = self.newly_final(closings, [&from, &to], &dates)?;
        let previous = closings.last();
        if let Some(at) = repeated {
            self.check_repeat(&closings[at].period, final_before)?;
            return Ok(ClosingPlan::Repeat(at));
        } else if instant(&to) <= instant(&from) {
            return Err(format!("--to is {to}, but must be after {from}"));
        } else if instant(&to) > now {
            return Err(format!("--to is {to}, which is not in the past yet"));
        }
        let period = self.period(from, to, last)?;
        Ok(ClosingPlan::New(Box::new(ClosingManifest {
            version: VERSION,
            ignored_meters: self.ignored(closings, &period)?,
            ignores_other_meters: self.ignores_other_meters
                || previous.is_some_and(|last| last.ignores_other_meters),
            final_before: final_before.or_else(|| previous?.final_before.clone()),
            period,
            tz: zone.iana_name().unwrap_or("UTC").to_owned(),
            tenants,
            service: None,
            closed_at: format!("{now:.0}"),
            erased: Vec::new(),
            busy: Vec::new(),
            missing: Vec::new(),
            files: Default::default(),
            previous: None,
        })))
    }

    fn check_stops(&self, closings: &[&ClosingManifest]) -> Result<(), String> {
        for text in &self.stopped_meters {
            if self.meters.contains(text) {
                return Err(format!(
                    "--meter and --stop-meter both name {text:?}; omit one of them"
                ));
            } else if !closings.iter().any(|closing| closing.period.bills(text)) {
                let billed = closings.last().map_or("nothing yet".to_owned(), |last| {
                    let quoted = last.period.meters.iter().map(|text| format!("{text:?}"));
                    quoted.collect::<Vec<_>>().join(", ")
                });
                return Err(format!(
                    "{} was never billed in this folder, which bills {billed}",
                    shell_flag("--stop-meter", text)
                ));
            }
        }
        Ok(())
    }

    /// The boundary of `--final-before`, unless no period is before it, or all those are final.
    fn newly_final(
        &self,
        closings: &[&ClosingManifest],
        [from, to]: [&str; 2],
        dates: &Dates<'_>,
    ) -> Result<Option<String>, String> {
        let Some(given) = &self.final_before else {
            return Ok(None);
        };
        let date = dates.end(given, None);
        let date = date.map_err(|why| why.replacen("--to", "--final-before", 1))?;
        let start = closings.first().map_or(from, |first| &first.period.from);
        if instant(&date) <= instant(start) {
            // A job that keeps a year open gives such dates throughout the books' first year.
            return Ok(None);
        } else if instant(&date) > instant(to) {
            return Err(format!(
                "--final-before is {date}, but must be the end of this or an earlier closing, and \
                 this one ends before it; check the date. {FINAL_RISK}"
            ));
        }
        let ends = closings.iter().map(|closing| &*closing.period.to);
        let mut ends = ends.chain([to]);
        // The example is never later than the date, so it makes no more final than was asked for.
        let nearest = ends.rfind(|end| instant(end) <= instant(&date).min(instant(to)));
        if nearest.map(instant) != Some(instant(&date)) {
            let remedy = match nearest {
                Some(end) => format!("such as {end}"),
                None => "and none ends that early; omit the flag".to_owned(),
            };
            return Err(format!(
                "--final-before is {date}, but must be the end of this or an earlier closing, \
                 {remedy}. {FINAL_RISK}"
            ));
        }
        Ok(closings
            .last()
            .is_none_or(|last| !last.is_final(&date))
            .then_some(date))
    }

    /// The meters that were ever ignored or stopped.
    fn ignored(&self, closings: &[&ClosingManifest], new: &Period) -> Result<Vec<String>, String> {
        let is_named = |meter| {
            let mut charges = self.meters.iter().flat_map(|text| Charge::parse(text));
            charges.any(|charge| charge.meter == meter)
        };
        for Charge { text, meter, .. } in new.charges() {
            // Beside `--meter`, the flag can only mean the earlier periods that lack the meter.
            let lacks_it =
                |closing: &&ClosingManifest| !closing.period.meter_names().contains(meter);
            if self.ignored_meters.iter().any(|name| name == meter)
                && !(is_named(meter) && closings.iter().any(lacks_it))
            {
                return Err(format!(
                    "--ignore-meter names {meter:?}, but {text:?} is billed; omit the flag, or to \
                     stop billing it, use {}",
                    shell_flag("--stop-meter", text)
                ));
            }
        }
        let billed = new.meter_names();
        let previous = closings.last().into_iter();
        let stopped = previous.flat_map(|last| last.period.meter_names());
        let stopped = stopped.filter(|meter| !billed.contains(meter));
        let kept = closings.iter().flat_map(|closing| &closing.ignored_meters);
        let named = kept.chain(&self.ignored_meters).map(String::as_str);
        Ok(deduplicated(named.chain(stopped).map(str::to_owned)))
    }

    fn period(&self, from: String, to: String, last: Option<&Period>) -> Result<Period, String> {
        for text in &self.meters {
            Charge::parse(text).map_err(|why| format!("--meter {text:?}: {why}"))?;
        }
        let kept = last.iter().flat_map(|period| &period.meters);
        let kept = kept.filter(|text| !self.stopped_meters.contains(text));
        let meters = deduplicated(kept.chain(&self.meters).cloned());
        let by = self.by.as_ref().or(last.map(|period| &period.by));
        let by = deduplicated(by.into_iter().flatten().cloned());
        match (meters.len(), by.len()) {
            (0, _) if last.is_some() => {
                let why = "--stop-meter cannot stop the folder's last meter; add another with \
                           --meter, or stop closing this folder";
                Err(why.to_owned())
            }
            (0, _) => Err("the first closing of a folder needs --meter".to_owned()),
            (1..=METERS_MAX, ..=DIMENSIONS_MAX) => Ok(Period {
                from,
                to,
                meters,
                by,
                skips_cancellations: true,
            }),
            _ => Err(format!(
                "a closing has at most {METERS_MAX} meters, and {DIMENSIONS_MAX} dimensions in --by"
            )),
        }
    }

    /// Refuses flags that ask for more than the existing closing of `closed` has done.
    fn check_repeat(&self, closed: &Period, newly_final: Option<String>) -> Result<(), String> {
        let to = &closed.to;
        let by = self.by.clone().map(deduplicated);
        if let Some(date) = newly_final {
            return Err(format!(
                "the closing that ends at {to} exists already, and cannot make the periods before \
                 {date} final; give --final-before to the next closing. {FINAL_RISK}"
            ));
        }
        let flag = if let Some(text) = self.meters.iter().find(|text| !closed.bills(text)) {
            shell_flag("--meter", text)
        } else if let Some(text) = self.stopped_meters.iter().find(|text| closed.bills(text)) {
            shell_flag("--stop-meter", text)
        } else if let Some(by) = by.filter(|by| *by != closed.by) {
            shell_flag("--by", &by.join(","))
        } else {
            return Ok(());
        };
        Err(format!(
            "the period that ends at {to} is closed already, without {flag}; give that flag to the \
             next closing, or omit it to print this closing again"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::manifest::tests::manifest;

    fn plan(change: impl Fn(&mut Request)) -> Result<ClosingPlan, String> {
        let may = manifest("2025-05-01T00:00:00+02:00", "2025-06-01T00:00:00+02:00");
        let mut request = Request {
            to: "2025-07-01".to_owned(),
            ..Request::default()
        };
        change(&mut request);
        request.plan(&[&may], instant("2025-08-01T00:00:00Z"))
    }

    #[test]
    fn a_later_closing_keeps_the_zone_adds_meters_and_replaces_dimensions() {
        let planned = plan(|flags| {
            flags.from = Some("2025-05-31T22:00:00Z".to_owned());
            flags.meters = vec!["cost".to_owned(), "tokens".to_owned()];
            flags.by = Some(Vec::new());
        });
        let Ok(ClosingPlan::New(june)) = planned else {
            panic!("{planned:?}");
        };
        assert_eq!(june.period.from, "2025-06-01T00:00:00+02:00");
        assert_eq!(june.period.name(), "2025-06-30T220000.000Z");
        assert_eq!(june.period.meters, ["tokens", "cost"]);
        assert!(june.period.by.is_empty());
        assert_eq!(
            plan(|flags| flags.to = "2025-06-01".into()),
            Ok(ClosingPlan::Repeat(0))
        );
    }

    #[test]
    fn a_date_up_to_the_start_of_the_books_makes_nothing_final() {
        for date in ["2024-06-01", "2025-04-17", "2025-05-01"] {
            let planned = plan(|flags| flags.final_before = Some(date.into()));
            assert_eq!(planned, plan(|_| {}), "{date}");
        }
    }

    #[test]
    fn a_refused_date_never_gets_the_advice_to_make_this_closing_final() {
        for date in ["2025-05-15", "2025-06-15", "2052-06-01"] {
            let error = plan(|flags| flags.final_before = Some(date.into())).expect_err(date);
            assert!(error.ends_with(FINAL_RISK), "{error}");
            assert!(!error.contains("2025-07-01"), "{error}");
        }
    }

    #[test]
    fn gaps_overlaps_and_other_parameters_are_refused() {
        let refused = |change: fn(&mut Request), start: &str| {
            let error = plan(change).expect_err(start);
            assert!(error.starts_with(start), "{error}");
        };
        refused(|flags| flags.from = Some("2025-06-02".into()), "--from is");
        refused(|flags| flags.from = Some("June".into()), "--from must be");
        refused(|flags| flags.to = "2025-05-20".into(), "--to is 2025-05-20");
        refused(|flags| flags.to = "2025-08-02".into(), "--to is 2025-08-02");
        refused(|flags| flags.tz = Some(TimeZone::UTC), "--tz differs");
        refused(
            |flags| flags.final_before = Some("May".into()),
            "--final-before must be",
        );
        refused(
            |flags| flags.final_before = Some("2025-05-02".into()),
            "--final-before is",
        );
        refused(
            |flags| flags.final_before = Some("2025-06-01T00:00:00Z".into()),
            "--final-before is",
        );
        refused(
            |flags| flags.final_before = Some("2025-08-01".into()),
            "--final-before is",
        );
        let one = |flags: &mut Request| flags.tenants = Some(FolderTenants::Tenant("eu-".into()));
        refused(one, "--tenant eu- differs");
    }
}
