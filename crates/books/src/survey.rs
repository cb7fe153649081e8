//! Compares the service's totals with the books, to find what must be listed.
//!
//! Invariant: a period of a tenant is listed only if a sum or a count differs in one of its groups,
//! so a closing costs what is new or changed.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::accounts::{Accounts, Checksums, Measure};
use crate::error::Error;
use crate::manifest::{Period, Tenants};
use crate::service::{Answer, PARALLEL_MAX, Question, Service};

/// By tenant, the numbers of the periods to list.
pub(crate) type Work = BTreeMap<String, BTreeSet<usize>>;

/// What the service's totals say of all periods.
#[derive(Default)]
pub(crate) struct Survey {
    /// Each tenant that the service has named. Of the new period it has only the counts.
    tenants: BTreeMap<String, Checksums>,
    /// The meters that any of them has.
    meters: BTreeSet<String>,
    /// Those about the new period.
    warnings: BTreeSet<String>,
}

impl Survey {
    pub(crate) async fn read(
        service: &Service,
        tenants: &Tenants,
        periods: &[Period],
    ) -> Result<Self, Error> {
        let (survey, new) = (RefCell::new(Self::default()), periods.len() - 1);
        let questions = periods.iter().enumerate().flat_map(|(number, period)| {
            let is_needed = move |it: &Question<'_>| number < new || it.measure == Measure::Count;
            Question::all(period)
                .filter(is_needed)
                .map(move |it| (number, it))
        });
        let answers = stream::iter(questions).map(|(number, question)| {
            let survey = &survey;
            service.ask(tenants, question, move |answer: Answer| {
                let mut survey = survey.borrow_mut();
                let periods = &mut survey.tenants.entry(answer.tenant).or_default().periods;
                *periods.entry(number).or_default() += answer.checksum;
                if number == new {
                    survey.meters.insert(question.meter.to_owned());
                    survey.warnings.extend(answer.warnings);
                }
            })
        });
        (answers.buffer_unordered(PARALLEL_MAX).try_collect::<()>()).await?;
        Ok(survey.take())
    }

    /// A mistyped meter would stay in the folder for ever, and bill nothing.
    pub(crate) async fn check_meters(
        &self,
        service: &Service,
        tenants: &Tenants,
        periods: &[Period],
        warn: impl Fn(&str),
    ) -> Result<(), Error> {
        let mut meters = periods.iter().rev().map(|it| &it.meters[..]);
        let (all, old) = (meters.next().unwrap_or_default(), meters.next());
        for meter in all
            .iter()
            .filter(|it| old.is_none_or(|old| !old.contains(it)))
        {
            let is_told = (self.warnings.iter()).any(|it| it.contains(&format!("meter {meter:?}")));
            match tenants {
                // A customer may begin without usage.
                Tenants::Tenant(name)
                    if !is_told && !service.meters(name).await?.contains(meter) =>
                {
                    let why = format!("the tenant has no meter {meter:?}; check --meter");
                    warn(&why);
                }
                Tenants::Prefix(_) if !self.meters.contains(meter) => {
                    let why = format!("no tenant has the meter {meter:?}; check --meter and --url");
                    return Err(Error::Flags(why));
                }
                _ => {}
            }
        }
        (self.warnings.iter()).for_each(|it| warn(it));
        Ok(())
    }

    /// What to list, if the folder has so many periods with the new one.
    pub(crate) fn work(&self, accounts: &Accounts, periods: usize, recheck: bool) -> Work {
        let (none, no_account) = (Checksums::default(), Default::default());
        let names = BTreeSet::from_iter(self.tenants.keys().chain(accounts.keys()));
        let work = names.into_iter().map(|name| {
            let (found, account) = (self.tenants.get(name), accounts.get(name));
            let (booked, account) = account.map_or((&none, &no_account), |it| (&it.checksums, it));
            let differs = |it| found.unwrap_or(&none).of_period(it) != booked.of_period(it);
            let is_listed = |it: &usize| {
                differs(*it) || recheck && account.blocks.iter().any(|block| block.period == *it)
            };
            let mut listed =
                BTreeSet::from_iter((account.final_periods..periods).filter(is_listed));
            // It may be erased, or hidden from the key. Only a read by its name tells.
            let is_unseen = found.is_none() && !account.blocks.is_empty();
            listed.extend(is_unseen.then_some(periods - 1));
            (name.clone(), listed)
        });
        work.filter(|(_, listed)| !listed.is_empty()).collect()
    }
}
