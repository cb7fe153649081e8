//! The entries of one tenant: which entry serves a read, what the read tells the policy, and which
//! entries a commit updates.
//!
//! Invariant: after each operation the entries are within the tenant's limits, charged at their
//! present size, and sorted by their end, the latest first. A commit relies on that order to skip
//! past periods.

use std::cmp::Reverse;
use std::sync::Arc;

use super::accounts::{AccountedBytes, Accounts};
use super::policy::{
    self, Budget, CommitCredit, EvictionRank, LATEST_TABLES, RIVALS_MIN, TABLES_MAX, UseHistory,
};
use super::running_total::{Rewrite, RunningTotal, ScannedMove};
use super::table::Table;
use super::{Request, TableSnapshot};
use headcount_model::{ChunkRow, TenantName};

/// A running total, which may lack its table, and what the cache knows about it.
pub(super) struct CachedTotal {
    pub(super) total: RunningTotal,
    history: UseHistory,
    pub(super) charge: AccountedBytes,
}

fn charge_of(total: &RunningTotal, history: &UseHistory, budget: Budget) -> AccountedBytes {
    let bytes = total.bytes();
    let rank = history.rank(total.has_table(), budget.is_large(bytes));
    AccountedBytes { rank, bytes }
}

impl CachedTotal {
    fn recharge(&mut self, accounts: &mut Accounts) {
        let charge = charge_of(&self.total, &self.history, accounts.budget);
        accounts.change(self.charge, charge);
        self.charge = charge;
    }

    fn is_rival_of(&self, request: &Request<'_>) -> bool {
        !self.history.is_superseded()
            && self.history.is_recent()
            && policy::are_rivals(&self.total.period, &request.period)
            && request.is_served_by(&self.total.subject)
    }

    fn is_superseded_by(&self, request: &Request<'_>) -> bool {
        !self.history.is_superseded()
            && policy::supersedes(&request.period, &self.total.period)
            && request.is_served_by(&self.total.subject)
    }
}

/// When a missing table is first seeded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Seeding {
    /// By the first read: a spend, or a read whose scan would do the same work.
    AtOnce,
    /// By the read that follows a whole scan.
    AfterScan,
}

/// What a read gets from the cache.
#[derive(Default)]
pub(super) struct CacheLookup {
    pub(super) snapshots: Vec<TableSnapshot>,
    /// The requests that found a table, and the others.
    pub(super) hits: u64,
    pub(super) misses: u64,
}

/// A tenant's entries, together with the accounts that their changes are charged to.
pub(super) struct Tenant<'t> {
    pub(super) name: &'t TenantName,
    pub(super) entries: &'t mut Vec<CachedTotal>,
    pub(super) accounts: &'t mut Accounts,
}

impl Tenant<'_> {
    /// Takes the snapshots for the numbered requests of one read.
    pub(super) fn read<'q>(
        &mut self,
        requests: impl IntoIterator<Item = (usize, Request<'q>)>,
        seeding: Seeding,
    ) -> CacheLookup {
        let began = self.accounts.tick();
        let mut found = CacheLookup::default();
        for (number, request) in requests {
            if !request.is_cacheable() {
                found.misses += 1;
                continue;
            }
            let at = match self.nearest(&request) {
                Some(at) if self.entries[at].history.is_read_since(began) => at,
                Some(at) => self.read_again(at, &request),
                None if seeding == Seeding::AtOnce => self.create(&request),
                None => {
                    found.misses += 1;
                    continue;
                }
            };
            let entry = &mut self.entries[at];
            if entry.total.has_table() {
                found.hits += 1;
            } else {
                found.misses += 1;
            }
            let mut taken = found.snapshots.iter_mut();
            if let Some(taken) = taken.find(|taken| entry.total.is_source_of(taken)) {
                taken.requests.push(number);
            } else if entry.total.has_table() || entry.history.may_seed() {
                (found.snapshots).extend(entry.total.begin_read(&request.period, number));
            }
            entry.recharge(self.accounts);
        }
        self.enforce_limits();
        found
    }

    /// Records a whole scan that a table would have saved.
    pub(super) fn note_scan(&mut self, request: &Request<'_>) {
        let at = self.nearest(request);
        let at = at.unwrap_or_else(|| self.create(request));
        let CachedTotal { total, history, .. } = &mut self.entries[at];
        if !total.is_active() {
            history.note_scan();
            // The entry follows a rolling window.
            total.period = request.period.clone();
        }
        self.enforce_limits();
    }

    /// Completes the move of a snapshot. Takes `scanned`, unless the entry was evicted meanwhile.
    pub(super) fn arrive(&mut self, snapshot: &TableSnapshot, scanned: &mut Option<ScannedMove>) {
        if let Some(at) = self.moved_by(snapshot)
            && let Some(scanned) = scanned.take()
        {
            self.entries[at].total.arrive(scanned);
            self.entries[at].recharge(self.accounts);
        }
        self.enforce_limits();
    }

    /// Ends the move of a snapshot whose scan has exceeded the tenant's share.
    pub(super) fn note_oversized(&mut self, snapshot: &TableSnapshot) {
        if let Some(at) = self.moved_by(snapshot) {
            self.drop_table_and_back_off(at);
            self.entries[at].history.note_oversized();
        }
        self.enforce_limits();
    }

    /// Adds some lines, and returns whether a table has grown.
    pub(super) fn add<'l>(
        &mut self,
        lines: impl Iterator<Item = ChunkRow<'l>>,
        credit: &mut CommitCredit,
        buffer: &mut String,
    ) -> bool {
        let mut visited = 0;
        let mut last_ms = 0;
        let mut has_dropped = false;
        for line in lines {
            let mut upkeep = 0;
            for (at, entry) in self.entries.iter_mut().enumerate() {
                if entry.total.end_ms() <= line.time_ms {
                    break;
                }
                upkeep += entry.total.add(&line, buffer);
                visited = visited.max(at + 1);
            }
            last_ms = line.time_ms;
            if !credit.pay(upkeep) {
                self.drop_least_recent_table_at(line.time_ms);
                (visited, has_dropped) = (self.entries.len(), true);
            }
        }
        let bytes_before = self.accounts.bytes();
        for at in 0..visited {
            if self.is_abandoned(at, last_ms) {
                self.drop_table(at);
                has_dropped = true;
            }
            self.entries[at].recharge(self.accounts);
        }
        let has_grown = self.accounts.bytes() > bytes_before;
        if has_grown || has_dropped {
            self.enforce_limits();
        }
        has_grown
    }

    /// Whether a table is not worth its upkeep, beside the others that lines of `time_ms` update.
    fn is_abandoned(&self, at: usize, time_ms: u64) -> bool {
        let CachedTotal { total, history, .. } = &self.entries[at];
        let is_later = |other: &&CachedTotal| {
            other.history.is_read_since(history.last_read()) && other.total.is_updated_at(time_ms)
        };
        // Last month's table is among the latest too, if its limit has no `to`.
        let is_latest =
            || history.is_recent() && self.entries.iter().filter(is_later).count() < LATEST_TABLES;
        // The first test spares most tables the pass over all entries.
        !policy::is_worth_its_upkeep(total.unread, false)
            && !policy::is_worth_its_upkeep(total.unread, is_latest())
    }

    /// Drops the least recently read table that a line of this time updates.
    #[cold]
    fn drop_least_recent_table_at(&mut self, time_ms: u64) {
        let all = 0..self.entries.len();
        let updated = all.filter(|at| self.entries[*at].total.is_updated_at(time_ms));
        if let Some(at) = updated.min_by_key(|at| self.entries[*at].history.last_read()) {
            self.drop_table(at);
        }
        self.sort();
    }

    /// The entry stays, and its next read seeds the table again. The caller must recharge and sort.
    fn drop_table(&mut self, at: usize) {
        (self.accounts.evicted).push(self.entries[at].total.take_table());
    }

    /// Begins to rewrite the tables that may have keys of cancelled lines.
    pub(super) fn begin_rewrites(&mut self) -> Vec<Rewrite> {
        let mut rewrites = Vec::new();
        for entry in self.entries.iter_mut() {
            rewrites.extend(entry.total.begin_rewrite());
            entry.recharge(self.accounts);
        }
        self.enforce_limits();
        rewrites
    }

    /// Installs a rewritten table. Does nothing if the old table was evicted meanwhile.
    pub(super) fn end_rewrite(&mut self, rewrite: &Rewrite, new: &Arc<Table>) {
        let mut entries = self.entries.iter_mut();
        if let Some(entry) = entries.find(|entry| entry.total.is_rewritten_by(rewrite)) {
            entry.total.end_rewrite(rewrite, new);
            entry.recharge(self.accounts);
        }
        self.enforce_limits();
    }

    /// Evicts the entry that has this rank.
    pub(super) fn evict_ranked(&mut self, rank: EvictionRank) {
        let mut ranks = self.entries.iter().map(|entry| entry.charge.rank);
        #[expect(clippy::expect_used, reason = "an assertion on the accounts")]
        let at = (ranks.position(|other| other == rank)).expect("each rank must have its entry");
        self.evict(at);
        self.enforce_limits();
    }

    /// Removes the entries that are not to be kept.
    pub(super) fn retain(&mut self, keeps: impl Fn(&RunningTotal) -> bool) {
        for at in (0..self.entries.len()).rev() {
            if !keeps(&self.entries[at].total) {
                self.remove(at);
            }
        }
    }

    /// The entry of the request's own period, or else the table that leaves the least to scan, or
    /// else the nearest entry without a table.
    fn nearest(&self, request: &Request<'_>) -> Option<usize> {
        let totals = self.entries.iter().map(|entry| &entry.total).enumerate();
        let useful = totals.filter_map(|(at, total)| Some((at, total, total.distance(request)?)));
        let nearest =
            useful.min_by_key(|&(_, total, distance)| (distance > 0, !total.is_active(), distance));
        nearest.map(|(at, ..)| at)
    }

    fn moved_by(&self, snapshot: &TableSnapshot) -> Option<usize> {
        (self.entries.iter()).position(|entry| entry.total.is_moved_by(snapshot))
    }

    fn create(&mut self, request: &Request<'_>) -> usize {
        let is_overlapping = self.inform_others(None, request);
        self.enforce_counts();
        let total = RunningTotal::new(Arc::new(request.subject()), request.period.clone());
        let history = UseHistory::new(self.accounts.tick(), is_overlapping);
        let charge = charge_of(&total, &history, self.accounts.budget);
        self.accounts.add(self.name.clone(), charge);
        // Most tenants have one or two entries, and spare capacity is not charged.
        self.entries.reserve_exact(1);
        self.entries.push(CachedTotal {
            total,
            history,
            charge,
        });
        self.entries.len() - 1
    }

    fn read_again(&mut self, at: usize, request: &Request<'_>) -> usize {
        let is_overlapping = self.inform_others(Some(at), request);
        let CachedTotal { total, history, .. } = &mut self.entries[at];
        history.note_read(self.accounts.tick(), is_overlapping, total.has_table());
        at
    }

    /// Notes a request in the entries that it supersedes or rivals. `served` is the request's own
    /// entry. Returns whether the request's period is overlapping.
    fn inform_others(&mut self, served: Option<usize>, request: &Request<'_>) -> bool {
        let others = (self.entries.iter().enumerate()).filter(|(at, _)| Some(*at) != served);
        let rivals = others.filter(|(_, entry)| entry.is_rival_of(request));
        let is_overlapping = rivals.take(RIVALS_MIN).count() == RIVALS_MIN;
        let others = (self.entries.iter_mut().enumerate()).filter(|(at, _)| Some(*at) != served);
        for (_, entry) in others {
            if entry.is_superseded_by(request) {
                entry.history.note_superseded();
            } else if entry.is_rival_of(request) {
                entry.history.note_rival_read(is_overlapping);
            } else {
                continue;
            }
            entry.recharge(self.accounts);
        }
        is_overlapping
    }

    /// Evicts entries until they are within the tenant's limits, and sorts them.
    fn enforce_limits(&mut self) {
        self.enforce_counts();
        let share_bytes = self.accounts.budget.share_bytes;
        while self.bytes() > share_bytes {
            // Evicting others would not make room for a table that exceeds the share alone.
            let oversized = |entry: &CachedTotal| entry.charge.bytes > share_bytes;
            match self.entries.iter().position(oversized) {
                Some(at) if self.entries[at].total.is_active() => {
                    self.drop_table_and_back_off(at);
                    self.entries[at].history.note_oversized();
                }
                Some(at) => self.remove(at),
                None => self.evict(self.victim(|_| true)),
            }
        }
        self.sort();
    }

    /// Entries without a table have their own limit. Thus a burst of new periods displaces no
    /// table, and abandoned tables do not keep a new period from counting its scans.
    fn enforce_counts(&mut self) {
        for is_active in [true, false] {
            let is_counted = |entry: &CachedTotal| entry.total.is_active() == is_active;
            while self.entries.len() > TABLES_MAX
                && self.entries.iter().filter(|it| is_counted(it)).count() > TABLES_MAX
            {
                self.evict(self.victim(is_counted));
            }
        }
    }

    fn sort(&mut self) {
        (self.entries).sort_by_key(|entry| Reverse(entry.total.end_ms()));
    }

    fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.charge.bytes).sum()
    }

    /// The entry with the least rank among the candidates, of which there must be one.
    fn victim(&self, is_candidate: impl Fn(&CachedTotal) -> bool) -> usize {
        let candidates = (0..self.entries.len()).filter(|at| is_candidate(&self.entries[*at]));
        let least = candidates.min_by_key(|at| self.entries[*at].charge.rank);
        least.unwrap_or_default()
    }

    /// A large table leaves its entry behind, which delays the table's return. So does a table on
    /// probation, whose entry must keep counting its reads.
    fn evict(&mut self, at: usize) {
        let entry = &self.entries[at];
        let is_large = self.accounts.budget.is_large(entry.charge.bytes);
        if entry.total.is_active() && (is_large || entry.history.is_on_probation(is_large)) {
            self.drop_table_and_back_off(at);
        } else {
            self.remove(at);
        }
    }

    fn drop_table_and_back_off(&mut self, at: usize) {
        self.drop_table(at);
        let entry = &mut self.entries[at];
        entry.history.note_evicted(self.accounts.tick());
        entry.recharge(self.accounts);
    }

    fn remove(&mut self, at: usize) {
        let entry = self.entries.remove(at);
        self.entries.shrink_to_fit();
        self.accounts.remove(entry.charge);
        self.accounts.evicted.push(entry.total);
    }
}
