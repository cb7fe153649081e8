//! The policy's two promises, over generated calendars of limits, pauses, tenants and posts.
//!
//! Invariant: a history may do anything. Only the steady time after it is judged, in which the
//! tables in use fit into half of the cache.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::{DAY_MS, HOUR_MS, MONTH_MS, name, readings_of, table_of};
use crate::disk::sim_disk::Random;
use crate::disk::totals::cache::TotalsCache;
use crate::disk::totals::policy::LATEST_TABLES;
use crate::disk::totals::table::Table;
use crate::disk::totals::{Request, ScannedMove, Seeding};
use headcount_model::{ErasedTenants, Horizon, LimitMeasure, Scope};

const CACHE_BYTES: usize = 1 << 20;
const MINUTE_MS: u64 = 60_000;

/// The reads of each limit after which none scans, whatever the history was.
const WARM_UP_READS: u32 = 300;
/// The same after one of the tenant's periods has begun. The new period may take the table of a
/// period that began a few hours earlier, as in the next time zone.
const NEW_PERIOD_READS: u32 = 32;
/// The readings that each tenant posts in the steady time: at least 1,000 a day.
const STEADY_READINGS: u64 = 60_000;
/// After those, a reading updates at most this many tables for each table in use, and the
/// [`LATEST_TABLES`].
const TABLES_FACTOR_MAX: usize = 10;

#[derive(Debug, Clone, Copy)]
enum Period {
    /// A day or a month, in a time zone.
    Fixed {
        length_ms: u64,
        zone_ms: u64,
    },
    Rolling {
        length_ms: u64,
    },
    Balance,
}

#[derive(Debug, Clone)]
struct Limit {
    meter: &'static str,
    period: Period,
    has_to: bool,
}

impl Limit {
    fn bounds(&self, now_ms: u64) -> Range<u64> {
        let bounds = match self.period {
            Period::Fixed { length_ms, zone_ms } => {
                let start = now_ms - (now_ms + zone_ms) % length_ms;
                start..start + length_ms
            }
            Period::Rolling { length_ms } => now_ms - length_ms..now_ms + 1,
            Period::Balance => 0..u64::MAX,
        };
        bounds.start..if self.has_to { bounds.end } else { u64::MAX }
    }

    /// Whether a new period has begun. A window with a `to` has moved both its bounds, so after
    /// half its length the two edges are longer than the window.
    fn has_begun_anew(&self, before_ms: u64, now_ms: u64) -> bool {
        match self.period {
            Period::Fixed { .. } => self.bounds(before_ms) != self.bounds(now_ms),
            Period::Rolling { length_ms } => self.has_to && 2 * (now_ms - before_ms) >= length_ms,
            Period::Balance => false,
        }
    }
}

#[derive(Debug, Clone)]
struct Customer {
    number: u64,
    users: u32,
    limits: Vec<Limit>,
}

impl Customer {
    /// The most memory of the tables in use. When a period ends, its successor is in use too.
    fn bytes_in_use(&self) -> usize {
        2 * self.limits.len() * (table_of(self.users).bytes() + 1_000)
    }
}

struct Calendar {
    cache: Arc<TotalsCache>,
    random: Random,
    now_ms: u64,
    /// The tenants that may come back.
    known: Vec<Customer>,
    strangers: u64,
}

impl Calendar {
    fn new(seed: u64) -> Self {
        Self {
            cache: TotalsCache::new(CACHE_BYTES),
            random: Random(seed),
            now_ms: 600 * MONTH_MS,
            known: Vec::new(),
            strangers: 1_000,
        }
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.below(all.len() as u64) as usize]
    }

    fn draw_limits(&mut self, meter: &'static str) -> Vec<Limit> {
        let periods = match self.random.below(5) {
            0 => vec![Period::Balance],
            1 | 2 => {
                let length_ms = self.one_of(&[DAY_MS, 7 * DAY_MS, MONTH_MS]);
                vec![Period::Rolling { length_ms }]
            }
            _ => {
                let length_ms = self.one_of(&[DAY_MS, MONTH_MS]);
                let zones = (0..self.one_of(&[1, 3, 12])).map(|zone| zone * HOUR_MS);
                Vec::from_iter(zones.map(|zone_ms| Period::Fixed { length_ms, zone_ms }))
            }
        };
        let has_to = self.one_of(&[true, false]);
        let limit = |period| Limit {
            meter,
            period,
            has_to,
        };
        periods.into_iter().map(limit).collect()
    }

    /// A new tenant, or one that comes back, perhaps with other limits.
    fn draw_customer(&mut self) -> Customer {
        let number = self.random.below(self.known.len() as u64 + 1);
        if number < self.known.len() as u64 && self.random.below(3) > 0 {
            return self.known[number as usize].clone();
        }
        let meters = self.one_of(&[&["calls"][..], &["calls", "tokens"], &["calls", "calls"]]);
        let customer = Customer {
            number,
            users: self.one_of(&[1, 30, 200, 3_000]),
            limits: meters.iter().flat_map(|it| self.draw_limits(it)).collect(),
        };
        match self.known.get_mut(number as usize) {
            Some(known) => *known = customer.clone(),
            None => self.known.push(customer.clone()),
        }
        customer
    }

    /// Reads a limit as a spend does. Returns whether that scanned the limit's period.
    fn scans(&self, customer: &Customer, limit: &Limit) -> bool {
        let tenant = name(customer.number);
        let bounds = limit.bounds(self.now_ms);
        let filter = [("user".to_owned(), ["0".to_owned()].into())].into();
        let meter = limit.meter.to_owned();
        let bounds_ms = [bounds.start, bounds.end];
        let scope = Scope::new(meter, LimitMeasure::Sum, bounds_ms, filter);
        let cache = &self.cache;
        let request = Request::of_scope(&scope);
        let requests = [(0, request.clone())];
        let snapshot = (cache.snapshots(&tenant, Horizon::NONE, requests, Seeding::AtOnce)).pop();
        let has_table = snapshot.as_ref().is_some_and(|it| it.table.is_some());
        match snapshot {
            Some(snapshot) => {
                let seed = (!has_table).then(|| table_of(customer.users));
                let edges = Table::default();
                cache.arrive(&tenant, &snapshot, ScannedMove { seed, edges });
            }
            None => cache.note_scan(&tenant, &request),
        }
        self.settle();
        !has_table
    }

    fn post(&self, customer: &Customer, readings: u64) {
        let changes = readings_of(customer.number, readings as usize, self.now_ms);
        self.cache.commit(&[&changes], &ErasedTenants::default());
        self.settle();
    }

    fn settle(&self) {
        while self.cache.is_reclaim_due() {
            self.cache.reclaim();
        }
    }

    /// Tenants that try one limit, and leave.
    fn let_strangers_pass(&mut self) {
        let limits = self.draw_limits("calls");
        let users = self.one_of(&[1, 30]);
        for _ in 0..CACHE_BYTES / 600 {
            self.strangers += 1;
            let number = self.strangers;
            let limits = limits[..1].to_vec();
            let stranger = Customer {
                number,
                users,
                limits,
            };
            (0..2).for_each(|_| _ = self.scans(&stranger, &stranger.limits[0]));
        }
    }

    /// A time in which some tenants spend at one interval, whether or not their tables fit.
    fn pass_a_season(&mut self) {
        let customers = Vec::from_iter((0..=self.random.below(2)).map(|_| self.draw_customer()));
        let pause_ms = self.one_of(&[1, 120, 20 * 60, 26 * 60, 48 * 60, 72 * 60]) * MINUTE_MS;
        let (rounds, spends) = self.one_of(&[(1, 1), (7, 1), (7, 20), (70, 1), (40, 3)]);
        for _ in 0..rounds {
            self.now_ms += pause_ms;
            for customer in &customers {
                for limit in (0..spends).flat_map(|_| &customer.limits) {
                    self.scans(customer, limit);
                }
            }
        }
        self.cache.assert_consistent();
        match self.random.below(6) {
            0 => self.let_strangers_pass(),
            1 => self.post(&customers[0], 20_000),
            2 => self.now_ms += self.random.below(3 * MONTH_MS),
            _ => {}
        }
    }

    fn draw_customers_that_fit(&mut self) -> Vec<Customer> {
        let mut fitting = BTreeMap::new();
        while fitting.is_empty() || self.random.below(2) == 0 {
            let customer = self.draw_customer();
            let mut all = fitting.clone();
            all.insert(customer.number, customer);
            if all.values().map(Customer::bytes_in_use).sum::<usize>() <= CACHE_BYTES / 2 {
                fitting = all;
            }
        }
        fitting.into_values().collect()
    }

    /// Lets tenants spend at least daily, and returns the first promise that is broken.
    fn judge_a_steady_time(&mut self) -> Result<(), String> {
        let customers = self.draw_customers_that_fit();
        // A window that lands on an abandoned period to the millisecond looks like its return.
        self.now_ms += 1;
        let (pause_minutes, spends) = self.one_of(&[(10, 3), (15, 1), (120, 1), (20 * 60, 60)]);
        let rounds = 2 * WARM_UP_READS / spends;
        let pause_ms = pause_minutes * MINUTE_MS;
        // By tenant, how often each limit was read since a period last began.
        let mut reads = vec![0; customers.len()];
        for round in 0..rounds {
            self.now_ms += pause_ms;
            for (customer, reads) in customers.iter().zip(&mut reads) {
                self.post(customer, STEADY_READINGS / u64::from(rounds));
                let mut limits = customer.limits.clone();
                let is_new = |it: &Limit| it.has_begun_anew(self.now_ms - pause_ms, self.now_ms);
                if limits.iter().any(is_new) {
                    *reads = 0;
                }
                for _ in 0..spends {
                    let is_warm = round >= rounds / 2 && *reads >= NEW_PERIOD_READS;
                    *reads += 1;
                    limits.sort_by_cached_key(|_| self.random.next());
                    if let Some(limit) =
                        limits.iter().find(|it| self.scans(customer, it) && is_warm)
                    {
                        return Err(format!("{limit:?} scans at read {reads} of round {round}"));
                    }
                }
            }
        }
        self.judge_commits(&customers)
    }

    /// Also lets the tenants post that no longer spend.
    fn judge_commits(&self, spending: &[Customer]) -> Result<(), String> {
        for known in &self.known {
            self.cache.assert_consistent();
            let customer = spending.iter().find(|it| it.number == known.number);
            if customer.is_none() {
                (0..STEADY_READINGS / 1_000).for_each(|_| self.post(known, 1_000));
            }
            let in_use = customer.map_or(0, |customer| customer.limits.len());
            let tables = (self.cache).tables_updated_at(&name(known.number), self.now_ms);
            if tables > LATEST_TABLES + TABLES_FACTOR_MAX * in_use {
                return Err(format!("{tables} tables are updated for {in_use} in use"));
            }
        }
        Ok(())
    }
}

#[test]
fn after_any_history_limits_in_use_do_not_scan_and_commits_update_few_tables() {
    let seeds = std::env::var("HEADCOUNT_TEST_LONG").map_or(16, |_| 240);
    let broken = (0..seeds).filter_map(|seed| {
        let mut calendar = Calendar::new(seed);
        (0..6).for_each(|_| calendar.pass_a_season());
        let why = calendar.judge_a_steady_time().err()?;
        Some(format!("seed {seed}: {why}"))
    });
    let broken = Vec::from_iter(broken);
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}
