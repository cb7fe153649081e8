//! The reads and writes of a turn of spends.
//!
//! Invariant: the reads keep to the key's share of reads, and do not end when a client
//! disconnects, because they serve the other spends of the turn too.

use std::time::Duration;

use crate::api::metering::meter_reads::MeterReads;
use crate::app::KeyBackend;
use crate::connection::caller::Caller;
use crate::error::Problem;
use headcount_coordinator::spend::Backend;
use headcount_coordinator::{Consistency, Read, ReadOptions, Receipt, Sender, WriteError};
use headcount_model::{GroupedItems, MeterAnswer, MeterQuestion};

/// How long a read waits for an exact answer.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

impl Backend for KeyBackend {
    type Error = Problem;

    async fn read(&self, question: MeterQuestion) -> Result<Read<MeterAnswer>, Problem> {
        let reads = MeterReads {
            app: &self.app,
            caller: &Caller::default(),
            grant: &self.grant,
        };
        let options = ReadOptions {
            // A single node needs no barrier, and in a cluster the turn began with one.
            consistency: Consistency::Session,
            after: None,
            also_after: Vec::new(),
            timeout: READ_TIMEOUT,
        };
        match question.page() {
            // Boxed, so that this rare path does not enlarge the future.
            Some(asked) => Ok(Box::pin(reads.page(asked, options)).await?.read),
            None => reads.ask(question, options).await,
        }
    }

    fn is_partitioned(&self) -> bool {
        self.app.coordinator.partitioning().count() > 1
    }

    fn sender(&self) -> Option<Sender> {
        Some(self.grant.sender())
    }

    async fn write(&self, items: GroupedItems) -> Result<Receipt, WriteError> {
        self.app.coordinator.write_turn(self.sender(), items).await
    }
}
