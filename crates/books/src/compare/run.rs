//! What the closing of a tenant works with, and how it can end.
//!
//! Invariant: the tenants of a run share nothing that changes, except the flag that stops them.

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use headcount_client::ReadingsPage;
use headcount_client::command::ServiceClient;
use headcount_model::{Aggregate, Digest};
use tokio::runtime::Handle;

use super::survey::Task;
use crate::bill::accounts::Account;
use crate::bill::draft::Draft;
use crate::error::Error;
use crate::folder::Closing;
use crate::format::manifest::FolderTenants;
use crate::reads::{self, MeasureQuestion};
use crate::schedule::periods::Periods;

/// What all tenants of a run share.
pub(crate) struct ComparisonRun {
    pub service: ServiceClient,
    pub runtime: Handle,
    /// The prefix of the tenants, if several are to be closed.
    pub prefix: Option<String>,
    pub periods: Periods,
    pub closings: Arc<[Closing]>,
    pub scratch: PathBuf,
    pub recheck: bool,
    pub refund_missing: bool,
    /// Called with the number of entries of each page.
    pub on_page: Box<dyn Fn(usize) + Send + Sync>,
    pub is_stopped: AtomicBool,
}

pub(crate) enum ComparisonOutcome {
    Drafted {
        draft: Box<Draft>,
        /// Whether the draft still differed from the service after the last attempt.
        is_busy: bool,
        /// Whether the draft accepts that the service has lost data.
        has_losses: bool,
        /// Whether the tenant was reopened, and has usage in periods that its erasure made final.
        has_unbilled: bool,
    },
    Erased,
    /// The service has lost data. Holds the remedy for each loss.
    Lost(Vec<String>),
    /// The run was cancelled because another tenant failed.
    Stopped,
}

/// Why an attempt has no draft.
pub(super) enum Halt {
    Ended(ComparisonOutcome),
    Failed(Error),
}

impl From<Error> for Halt {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

pub(crate) struct Tenant<'a> {
    pub run: &'a ComparisonRun,
    pub name: &'a str,
    pub task: &'a Task,
    pub account: &'a Account,
    /// The [first page](super::first_pages) of its newest period, for the first attempt.
    pub first_page: Cell<Option<ReadingsPage>>,
}

impl Tenant<'_> {
    /// The service's digest of a meter between two instants.
    pub(super) fn read_span(&self, meter: &str, span: [&str; 2]) -> Result<Digest, Error> {
        let run = self.run;
        let tenant = FolderTenants::Tenant(self.name.to_owned());
        let mut digest = Digest::default();
        let question = MeasureQuestion {
            meter,
            measure: Aggregate::Digest,
            span,
        };
        let add = |_, total| digest += Digest::from(total);
        run.runtime
            .block_on(reads::totals(&run.service, &tenant, question, add))?;
        Ok(digest)
    }
}
