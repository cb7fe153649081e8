//! Reads a meter's pairs and expiring sums, wallet by wallet.
//!
//! Invariant: every page is strong and exact. Two pages are in memory, and both cursors have passed
//! a wallet when its statement is returned, so posts to that wallet do not disturb the read.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use headcount_client::{ClientError, ListedReading, MeterParams, MeterTenants, ReadingsParams};
use headcount_model::{CARRY_DIMENSION, DIMENSIONS_MAX, Decimal};
use jiff::Timestamp;

use super::pairs::{Statement, Tag, Wallet};
use crate::error::Error;
use crate::expiry::{END_OF_TIME, ExactPages, ExpiryMeter, HorizonRise, amount, params};

/// The tags in one URL. With more, the service returns all groups.
const FILTER_TAGS_MAX: usize = 64;

/// What earlier carries have left in a meter.
#[derive(Default)]
pub(super) struct EarlierCarries {
    pub tags: BTreeSet<Tag>,
    /// The other dimensions of the tagged readings.
    pub dimensions: BTreeSet<String>,
}

impl EarlierCarries {
    pub(super) async fn read(expiry: &HorizonRise<'_>, names: &ExpiryMeter) -> Result<Self, Error> {
        let mut history = Self::default();
        let mut others = Vec::from_iter(names.dimensions.iter().cloned());
        others.retain(|name| name != CARRY_DIMENSION);
        // A crowded tenant may have been carried, although the dimensions do not show it.
        if !names.dimensions.contains(CARRY_DIMENSION) && names.crowded.is_empty() {
            return Ok(history);
        }
        let all = params(&names.name, "sum", expiry.start, END_OF_TIME);
        let mut groups = Groups::new(expiry, all.clone(), &[]);
        while let Some(group) = groups.next(None).await? {
            history.tags.extend(group.tag);
        }
        if history.tags.is_empty() {
            return Ok(history);
        }
        for tenant in &names.crowded {
            history.add_dimensions(expiry, tenant, &names.name).await?;
        }
        let all = with_tags(all, &history.tags);
        for names in others.chunks(DIMENSIONS_MAX - 1) {
            let mut groups = Groups::new(expiry, all.clone(), names);
            while let Some(group) = groups.next(None).await? {
                if group.tag.is_some() {
                    history
                        .dimensions
                        .extend(group.wallet.dimensions(names).into_keys());
                }
            }
        }
        Ok(history)
    }

    /// Adds the dimensions of a tenant's tagged readings, without knowing their names beforehand.
    async fn add_dimensions(
        &mut self,
        expiry: &HorizonRise<'_>,
        tenant: &str,
        meter: &str,
    ) -> Result<(), Error> {
        let tags = Vec::from_iter(self.tags.iter().map(Tag::to_string));
        for tags in tags.chunks(FILTER_TAGS_MAX) {
            let all = ReadingsParams::default().meter(meter);
            let tagged = tags
                .iter()
                .fold(all, |all, tag| all.filter(CARRY_DIMENSION, tag));
            let add = |reading: ListedReading| {
                let names = reading.dimensions.into_keys();
                self.dimensions
                    .extend(names.filter(|name| name != CARRY_DIMENSION));
            };
            expiry.each_reading(tenant, tagged, add).await?;
        }
        Ok(())
    }
}

fn with_tags(all: MeterParams, tags: &BTreeSet<Tag>) -> MeterParams {
    if tags.len() > FILTER_TAGS_MAX {
        return all;
    }
    tags.iter()
        .fold(all, |all, tag| all.filter(CARRY_DIMENSION, tag.to_string()))
}

struct Group {
    wallet: Wallet,
    tag: Option<Tag>,
    total: Decimal,
}

/// The totals of all tenants, by wallet and tag.
struct Groups<'a> {
    pages: ExactPages<'a>,
    names: &'a [String],
    page: VecDeque<Group>,
}

impl<'a> Groups<'a> {
    fn new(expiry: &'a HorizonRise<'a>, params: MeterParams, names: &'a [String]) -> Self {
        let by = [names, &[CARRY_DIMENSION.to_owned()]].concat();
        Self {
            pages: expiry.pages(params, &by),
            names,
            page: VecDeque::new(),
        }
    }

    async fn peek(&mut self) -> Result<Option<&Wallet>, Error> {
        while self.page.is_empty() {
            let Some(page) = self.pages.next().await? else {
                break;
            };
            let begun = page.tenants.into_iter().map(|row| (row.tenant, row.groups));
            for (tenant, groups) in page.continued.into_iter().chain(begun) {
                for mut group in groups {
                    let mut take =
                        |name: &str| group.dimensions.remove(name).flatten().unwrap_or_default();
                    let values = self.names.iter().map(|name| take(name)).collect();
                    self.page.push_back(Group {
                        wallet: Wallet {
                            tenant: tenant.clone(),
                            values,
                        },
                        tag: Tag::parse(&take(CARRY_DIMENSION)),
                        total: amount(group.total.as_deref())?,
                    });
                }
            }
        }
        Ok(self.page.front().map(|group| &group.wallet))
    }

    /// Returns the next group, unless it belongs to a later wallet than `only`.
    async fn next(&mut self, only: Option<&Wallet>) -> Result<Option<Group>, Error> {
        match self.peek().await?.zip(only) {
            Some((next, only)) if next > only => Ok(None),
            Some((next, only)) if next < only => {
                Err(ClientError::Unexpected("its groups are out of order".to_owned()).into())
            }
            _ => Ok(self.page.pop_front()),
        }
    }
}

/// Joins the two sides of the new horizon.
pub(super) struct Statements<'a> {
    expiry: &'a HorizonRise<'a>,
    meter: &'a str,
    history: &'a EarlierCarries,
    expiring: Groups<'a>,
    staying: Groups<'a>,
    /// Whether any tenant has readings before an instant. This saves a service that was filled from
    /// an export one request for each wallet.
    any_before: BTreeMap<Timestamp, bool>,
}

impl<'a> Statements<'a> {
    pub(super) fn new(
        expiry: &'a HorizonRise<'a>,
        meter: &'a str,
        names: &'a [String],
        history: &'a EarlierCarries,
    ) -> Self {
        // Include the halves that this run may post.
        let instants = history.tags.iter().map(|tag| tag.at());
        let instants = instants
            .filter(|at| *at > expiry.horizon)
            .chain([expiry.horizon]);
        let tags = instants
            .flat_map(|at| [Tag::Out(at), Tag::In(at)])
            .collect();
        let expiring = params(meter, "sum", expiry.start, expiry.horizon);
        let staying = with_tags(params(meter, "sum", expiry.horizon, END_OF_TIME), &tags);
        Self {
            expiry,
            meter,
            history,
            expiring: Groups::new(expiry, expiring, names),
            staying: Groups::new(expiry, staying, names),
            any_before: BTreeMap::new(),
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Statement>, Error> {
        let heads = [self.expiring.peek().await?, self.staying.peek().await?];
        let Some(wallet) = heads.into_iter().flatten().min().cloned() else {
            return Ok(None);
        };
        let mut statement = Statement {
            wallet,
            ..Statement::default()
        };
        while let Some(group) = self.expiring.next(Some(&statement.wallet)).await? {
            statement.add(group.tag, group.total, self.expiry.start);
        }
        while let Some(group) = self.staying.next(Some(&statement.wallet)).await? {
            if group.tag.is_some() {
                statement.add(group.tag, group.total, self.expiry.start);
            }
        }
        for (&at, pair) in &mut statement.pairs {
            if let (None, Some(amount)) = (pair.out, pair.into) {
                pair.repeats_readings =
                    self.repeats_readings(&statement.wallet, at, amount).await?;
            }
        }
        Ok(Some(statement))
    }

    /// Tells an `in` of `amount` that lacks its `out` from an opening balance.
    async fn repeats_readings(
        &mut self,
        wallet: &Wallet,
        at: Timestamp,
        amount: Decimal,
    ) -> Result<bool, Error> {
        let mut count = params(self.meter, "count", self.expiry.start, at);
        let any = match self.any_before.get(&at) {
            Some(any) => *any,
            None => {
                self.expiry
                    .pages(count.clone(), &[])
                    .total(|_, _| {})
                    .await?
                    > Decimal::ZERO
            }
        };
        self.any_before.insert(at, any);
        if !any {
            return Ok(false);
        }
        let names = self.expiring.names;
        if amount >= Decimal::ZERO {
            // The interrupted job of release 0.7 leaves such a debt, and late readings may follow.
            // That job has no wallets, so a missing value matches all values.
            for (name, value) in wallet.dimensions(names) {
                count = count.filter(name, value);
            }
            return Ok(self.total_of(&wallet.tenant, count).await? > Decimal::ZERO);
        }
        // No interruption leaves such a credit, but a rebuild from archives can. The sums must
        // match, or one late reading would destroy an opening balance.
        let mut sum = params(self.meter, "sum", self.expiry.start, at);
        for (name, value) in names.iter().zip(&wallet.values) {
            if self.history.dimensions.contains(name) {
                sum = sum.filter(name, value);
            }
        }
        Ok(self.total_of(&wallet.tenant, sum).await? == amount)
    }

    async fn total_of(&self, tenant: &str, params: MeterParams) -> Result<Decimal, Error> {
        let tenant = [MeterTenants::One(tenant.to_owned())];
        let pages = self.expiry.pages_of(&tenant, params, &[]);
        pages.total(|_, _| {}).await
    }
}
