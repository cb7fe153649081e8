//! Reads a meter's pairs and expiring sums, wallet by wallet.
//!
//! Invariant: every page is strong and exact. Two pages are in memory, and both cursors have passed
//! a wallet when its statement is returned, so posts to that wallet do not disturb the read.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use headcount_client::{ClientError, ListedReading, MeterRequest, MeterTenants, ReadingsRequest};
use headcount_model::{DIMENSIONS_MAX, Decimal};
use jiff::Timestamp;

use super::super::ExpireError;
use super::super::pages::{END_OF_TIME, Meter, Pages, Service, amount, request};
use super::pairs::{CARRY, Statement, Tag, Wallet};

/// The tags in one URL. With more, the service returns all groups.
const FILTER_TAGS_MAX: usize = 64;

/// What earlier carries have left in a meter.
#[derive(Default)]
pub(super) struct History {
    pub tags: BTreeSet<Tag>,
    /// The other dimensions of the tagged readings.
    pub dimensions: BTreeSet<String>,
}

impl History {
    pub(super) async fn read(service: &Service<'_>, names: &Meter) -> Result<Self, ExpireError> {
        let mut history = Self::default();
        let mut others = Vec::from_iter(names.dimensions.iter().cloned());
        others.retain(|name| name != CARRY);
        // A crowded tenant may have been carried, although the dimensions do not show it.
        if !names.dimensions.contains(CARRY) && names.crowded.is_empty() {
            return Ok(history);
        }
        let mut all = request(&names.name, "sum", service.start, END_OF_TIME);
        let mut groups = Groups::new(service, all.clone(), &[]);
        while let Some(group) = groups.next(None).await? {
            history.tags.extend(group.tag);
        }
        if history.tags.is_empty() {
            return Ok(history);
        }
        for tenant in &names.crowded {
            history.add_dimensions(service, tenant, &names.name).await?;
        }
        all.filters = filters(&history.tags);
        for names in others.chunks(DIMENSIONS_MAX - 1) {
            let mut groups = Groups::new(service, all.clone(), names);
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
        service: &Service<'_>,
        tenant: &str,
        meter: &str,
    ) -> Result<(), ExpireError> {
        let tags = Vec::from_iter(
            self.tags
                .iter()
                .map(|tag| (CARRY.to_owned(), tag.to_string())),
        );
        for filters in tags.chunks(FILTER_TAGS_MAX) {
            let request = ReadingsRequest {
                meters: vec![meter.to_owned()],
                filters: filters.to_vec(),
                ..ReadingsRequest::default()
            };
            let add = |reading: ListedReading| {
                let names = reading.dimensions.into_keys();
                self.dimensions.extend(names.filter(|name| name != CARRY));
            };
            service.each_reading(tenant, request, add).await?;
        }
        Ok(())
    }
}

fn filters(tags: &BTreeSet<Tag>) -> Vec<(String, String)> {
    if tags.len() > FILTER_TAGS_MAX {
        return Vec::new();
    }
    tags.iter()
        .map(|tag| (CARRY.to_owned(), tag.to_string()))
        .collect()
}

struct Group {
    wallet: Wallet,
    tag: Option<Tag>,
    total: Decimal,
}

/// The totals of all tenants, by wallet and tag.
struct Groups<'a> {
    pages: Pages<'a>,
    names: &'a [String],
    page: VecDeque<Group>,
}

impl<'a> Groups<'a> {
    fn new(service: &'a Service<'a>, mut request: MeterRequest, names: &'a [String]) -> Self {
        request.by = [names, &[CARRY.to_owned()]].concat();
        Self {
            pages: service.pages(request),
            names,
            page: VecDeque::new(),
        }
    }

    async fn peek(&mut self) -> Result<Option<&Wallet>, ExpireError> {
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
                        tag: Tag::parse(&take(CARRY)),
                        total: amount(group.total.as_deref())?,
                    });
                }
            }
        }
        Ok(self.page.front().map(|group| &group.wallet))
    }

    /// Returns the next group, unless it belongs to a later wallet than `only`.
    async fn next(&mut self, only: Option<&Wallet>) -> Result<Option<Group>, ExpireError> {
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
    service: &'a Service<'a>,
    meter: &'a str,
    history: &'a History,
    expiring: Groups<'a>,
    staying: Groups<'a>,
    /// Whether any tenant has readings before an instant. This saves a service that was filled from
    /// an export one request for each wallet.
    any_before: BTreeMap<Timestamp, bool>,
}

impl<'a> Statements<'a> {
    pub(super) fn new(
        service: &'a Service<'a>,
        meter: &'a str,
        names: &'a [String],
        history: &'a History,
    ) -> Self {
        // Include the halves that this run may post.
        let instants = history.tags.iter().map(|tag| tag.at());
        let instants = instants
            .filter(|at| *at > service.horizon)
            .chain([service.horizon]);
        let tags = instants
            .flat_map(|at| [Tag::Out(at), Tag::In(at)])
            .collect();
        let expiring = request(meter, "sum", service.start, service.horizon);
        let mut staying = request(meter, "sum", service.horizon, END_OF_TIME);
        staying.filters = filters(&tags);
        Self {
            service,
            meter,
            history,
            expiring: Groups::new(service, expiring, names),
            staying: Groups::new(service, staying, names),
            any_before: BTreeMap::new(),
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Statement>, ExpireError> {
        let heads = [self.expiring.peek().await?, self.staying.peek().await?];
        let Some(wallet) = heads.into_iter().flatten().min().cloned() else {
            return Ok(None);
        };
        let mut statement = Statement {
            wallet,
            ..Statement::default()
        };
        while let Some(group) = self.expiring.next(Some(&statement.wallet)).await? {
            statement.add(group.tag, group.total, self.service.start);
        }
        while let Some(group) = self.staying.next(Some(&statement.wallet)).await? {
            if group.tag.is_some() {
                statement.add(group.tag, group.total, self.service.start);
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
    ) -> Result<bool, ExpireError> {
        let mut count = request(self.meter, "count", self.service.start, at);
        let any = match self.any_before.get(&at) {
            Some(any) => *any,
            None => self.service.pages(count.clone()).total(|_, _| {}).await? > Decimal::ZERO,
        };
        self.any_before.insert(at, any);
        if !any {
            return Ok(false);
        }
        let names = self.expiring.names;
        if amount >= Decimal::ZERO {
            // The interrupted job of release 0.7 leaves such a debt, and late readings may follow.
            // That job has no wallets, so a missing value matches all values.
            count.filters.extend(wallet.dimensions(names));
            return Ok(self.total_of(&wallet.tenant, count).await? > Decimal::ZERO);
        }
        // No interruption leaves such a credit, but a rebuild from archives can. The sums must
        // match, or one late reading would destroy an opening balance.
        let mut sum = request(self.meter, "sum", self.service.start, at);
        let values = names.iter().cloned().zip(wallet.values.iter().cloned());
        sum.filters = values
            .filter(|(name, _)| self.history.dimensions.contains(name))
            .collect();
        Ok(self.total_of(&wallet.tenant, sum).await? == amount)
    }

    async fn total_of(&self, tenant: &str, request: MeterRequest) -> Result<Decimal, ExpireError> {
        let mut pages = self.service.pages(request);
        pages.tenants = MeterTenants::One(tenant.to_owned());
        pages.total(|_, _| {}).await
    }
}
