//! Reads the keys and readings of a counter's snapshot in order, to compare them with another's.
//!
//! Invariant: the cursor only moves forward, and holds one frame in memory.

use std::collections::VecDeque;

use futures_util::StreamExt;

use super::anti_entropy::AntiEntropyOptions;
use crate::snapshot::{Part, SnapshotDecoder, SnapshotError};
use headcount_model::{ErasedTenants, GroupName, Horizon, ItemHash, TenantName, Version, Versions};
use headcount_replication::Position;
use headcount_rpc::{Peer, QueryError, SnapshotStream};

/// The keys of a snapshot, ascending.
pub(super) struct Keys {
    stream: SnapshotStream,
    decoder: SnapshotDecoder,
    /// The keys that were read and not yet consumed.
    rest: Option<(GroupName, VecDeque<ItemHash>)>,
    /// The greatest horizon read so far. Horizons sort first.
    pub(super) horizon: Horizon,
    /// The tenants of the erasure marks read so far. Marks sort before the keys that they hide.
    pub(super) erased: ErasedTenants,
    /// The readings that were read and not yet consumed. They follow the keys, and ascend by id.
    readings: VecDeque<(ReadingId, Version)>,
    has_ended: bool,
}

type ReadingId = (TenantName, ItemHash);

fn broken(error: SnapshotError) -> QueryError {
    QueryError::Unreachable(error.to_string())
}

impl Keys {
    pub(super) async fn open(peer: &dyn Peer) -> Result<(Position, Self), QueryError> {
        let mut keys = Self {
            stream: peer.snapshot().await?,
            decoder: SnapshotDecoder::default(),
            rest: None,
            horizon: Horizon::NONE,
            erased: ErasedTenants::default(),
            readings: VecDeque::new(),
            has_ended: false,
        };
        match keys.part().await? {
            Part::Head { position, .. } => Ok((position, keys)),
            _ => Err(broken(SnapshotError::Malformed("it has no head"))),
        }
    }

    async fn part(&mut self) -> Result<Part, QueryError> {
        loop {
            if let Some(part) = self.decoder.next().map_err(broken)? {
                return Ok(part);
            }
            let idle = AntiEntropyOptions::default().snapshot_idle_timeout;
            let bytes = tokio::time::timeout(idle, self.stream.next()).await;
            let bytes = bytes
                .ok()
                .flatten()
                .ok_or(broken(SnapshotError::Truncated))?;
            self.decoder.push(&bytes?).map_err(broken)?;
        }
    }

    /// The next keys of one group.
    pub(super) async fn next(
        &mut self,
    ) -> Result<Option<(GroupName, VecDeque<ItemHash>)>, QueryError> {
        if self.rest.is_none() && self.readings.is_empty() && !self.has_ended {
            self.read().await?;
        }
        Ok(self.rest.take())
    }

    /// Reads the next part.
    async fn read(&mut self) -> Result<(), QueryError> {
        let Part::Keys {
            tenant: group,
            hashes,
        } = self.part().await?
        else {
            self.has_ended = true;
            return Ok(());
        };
        self.horizon = group.horizon().unwrap_or(self.horizon);
        self.erased.extend(group.erased());
        match group.version() {
            Some(version) => {
                let reading = |hash| ((group.tenant().into(), hash), version.clone());
                self.readings.extend(hashes.into_iter().map(reading));
            }
            None => self.rest = Some((group, hashes.into())),
        }
        Ok(())
    }

    /// The id of the next reading. All keys must be consumed.
    async fn peek_reading(&mut self) -> Result<Option<&ReadingId>, QueryError> {
        while self.readings.is_empty() && !self.has_ended {
            self.read().await?;
        }
        Ok(self.readings.front().map(|(id, _)| id))
    }

    /// The versions of an id. Each call must ask for a greater id.
    pub(super) async fn versions_of(&mut self, id: &ReadingId) -> Result<Versions, QueryError> {
        let mut versions = Versions::default();
        while self.peek_reading().await?.is_some_and(|next| next <= id) {
            let next = self.readings.pop_front().filter(|(its, _)| its == id);
            versions.extend(next.map(|(_, version)| version));
        }
        Ok(versions)
    }

    pub(super) async fn next_reading(
        &mut self,
    ) -> Result<Option<(ReadingId, Versions)>, QueryError> {
        let Some(id) = self.peek_reading().await?.cloned() else {
            return Ok(None);
        };
        let versions = self.versions_of(&id).await?;
        Ok(Some((id, versions)))
    }

    /// Returns the `hashes` that are missing from `group`. Each call must ask for greater keys.
    pub(super) async fn lacking(
        &mut self,
        group: &GroupName,
        mut hashes: VecDeque<ItemHash>,
    ) -> Result<Vec<ItemHash>, QueryError> {
        let mut lacking = Vec::new();
        while let Some((own, mut held)) = self.next().await? {
            if own < *group {
                continue;
            }
            while own == *group
                && let (Some(hash), Some(has)) = (hashes.front().copied(), held.front().copied())
            {
                if has <= hash {
                    held.pop_front();
                }
                if has >= hash {
                    lacking.extend(hashes.pop_front().filter(|_| has != hash));
                }
            }
            if !held.is_empty() {
                self.rest = Some((own, held));
                break;
            }
        }
        lacking.extend(hashes);
        Ok(lacking)
    }
}
