//! On whose behalf a turn of spends reads and writes.
//!
//! Invariant: the reads keep to the key's share of reads, and do not end when a client
//! disconnects, because they serve the other spends of the turn too.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use crate::plan::{PlanError, Planner};
use crate::{Consistency, PartitionedCoordinator, Read, ReadOptions, Sender};
use headcount_model::{MeterAnswer, MeterQuestion};

/// How long a read waits for an exact answer.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Who has sent a spend. A turn uses the shares of its oldest spend.
#[derive(Debug, Clone)]
pub struct Spender {
    /// The name of the API key, whose share of reads the spend uses.
    pub key: Option<String>,
    /// Whose share of the limits on waiting posts the spend uses, if anybody's.
    pub sender: Option<Sender>,
}

impl Spender {
    /// The sender of a spend that another coordinator has authorized, for the key of this name.
    pub fn forwarded(key: Option<String>) -> Self {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&key);
        let sender = Some(Sender::new(hash));
        Self { key, sender }
    }
}

/// Where turns read and append. Tests replace the reads with a model.
pub trait Backend: Send + Sync + 'static {
    /// The coordinator that appends.
    fn coordinator(&self) -> &PartitionedCoordinator;

    /// Answers a question in the share of `key`, with distinct values counted.
    fn ask(
        &self,
        key: Option<&str>,
        question: MeterQuestion,
    ) -> impl Future<Output = Result<Read<MeterAnswer>, PlanError>> + Send;
}

impl Backend for PartitionedCoordinator {
    fn coordinator(&self) -> &PartitionedCoordinator {
        self
    }

    async fn ask(
        &self,
        key: Option<&str>,
        question: MeterQuestion,
    ) -> Result<Read<MeterAnswer>, PlanError> {
        let consistency = match question {
            // The first question of a sweep takes the barrier for its others.
            MeterQuestion::Reserving(..) => Consistency::Session,
            // A single node needs no barrier, and in a cluster the turn began with one.
            _ => Consistency::CaughtUp,
        };
        let options = ReadOptions::new(consistency, READ_TIMEOUT);
        let planner = Planner::new(self, key);
        match question.page() {
            // Boxed, so that this rare path does not enlarge the future.
            Some(asked) => Ok(Box::pin(planner.page(asked, options)).await?.read),
            None => Ok(planner.ask(question, options).await?),
        }
    }
}
