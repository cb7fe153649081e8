//! Chooses the meters and dimensions that an expiry reads, if some tenants have very many.
//!
//! Invariant: a tenant's names never hide another tenant's meter or a name in `--carry`. The
//! tenants whose meters are not all chosen are reported.

use std::collections::{BTreeMap, BTreeSet};

use headcount_books::{Error, NameList, NameReader, Tenants};
use headcount_client::{ClientError, ReadError};

use super::ExpireError;
use super::carry::Carry;
use super::pages::{Meter, Service};
use crate::cli::client::retry::{retried, warn};

/// A list with more names than this is divided by tenants.
const LIST_NAMES_MAX: usize = 1_000;
/// The meters that are read if the service can't list all at once. Each takes two reads or more.
const METERS_MAX: usize = 1_000;
/// With more dimensions than this in a meter, a tenant's carried readings are listed instead.
pub(super) const TENANT_DIMENSIONS_MAX: usize = 100;

pub(super) struct Chosen {
    pub meters: Vec<Meter>,
    /// Names the tenants that may have further meters.
    pub unchecked: Option<String>,
}

fn expire_error(error: Error) -> ExpireError {
    match error {
        Error::Service(error) => error.into(),
        Error::NotExact => ExpireError::NotExact,
        other => ClientError::Unexpected(other.to_string()).into(),
    }
}

/// Returns `None` if the tenants with too many names can't be told from the others.
pub(super) async fn read(service: &Service<'_>) -> Result<Option<Chosen>, ExpireError> {
    let Service { client, args, .. } = service;
    let all = |meters, is_cut| NameList::new(Tenants::Prefix(String::new()), meters, is_cut);
    let list = async || match client.all_meters("").await {
        Ok(meters) => Ok(all(meters, false)),
        Err(ReadError::Request(error)) => Err(error),
        Err(ReadError::Inexact(meters)) => Ok(all(meters, true)),
        Err(_) => Ok(all(Vec::new(), true)),
    };
    let json = args.json;
    let whole = retried(args.retry, |text| warn(text, json), list).await?;
    let meters_max = if whole.is_truncated {
        METERS_MAX
    } else {
        usize::MAX
    };
    let lists = if whole.is_truncated || whole.size() > LIST_NAMES_MAX {
        divide(service, whole).await.map_err(expire_error)?
    } else {
        vec![whole]
    };
    let is_mixed =
        |list: &NameList| list.is_truncated && matches!(list.tenants, Tenants::Prefix(_));
    Ok((!lists.iter().any(is_mixed)).then(|| choose(&lists, &args.carry, meters_max)))
}

async fn divide(service: &Service<'_>, whole: NameList) -> Result<Vec<NameList>, Error> {
    let (args, json) = (service.args, service.args.json);
    let tell = Box::new(move |text: &str| warn(text, json));
    let reader = NameReader::new(&args.node.url, &args.key.key, args.retry.limit(), tell)?;
    let excess = |list: &NameList| list.size().saturating_sub(LIST_NAMES_MAX);
    let mut lists = reader.divide(whole, excess).await?;
    for Carry {
        meter, dimensions, ..
    } in &args.carry
    {
        let dimensions = Vec::from_iter(dimensions.iter().map(String::as_str));
        (reader.confirm(&mut lists, meter, &dimensions, service.start)).await?;
    }
    Ok(lists)
}

/// Chooses the carried meters, and those of the shortest lists, up to `meters_max`.
fn choose(lists: &[NameList], flags: &[Carry], meters_max: usize) -> Chosen {
    let mut lists = Vec::from_iter(lists);
    lists.sort_by_key(|list| list.meters.len());
    let is_known = |name: &&String| lists.iter().any(|list| list.meters.contains_key(*name));
    let mut names = BTreeSet::from_iter(flags.iter().map(|flag| &flag.meter).filter(is_known));
    let mut unchecked = Vec::new();
    for &list in &lists {
        let new = Vec::from_iter(list.meters.keys().filter(|name| !names.contains(name)));
        let fits = names.len() + new.len() <= meters_max;
        if fits {
            names.extend(new);
        }
        unchecked.extend((!fits || list.is_truncated).then_some(list));
    }
    let meter = |name: &String| Meter {
        name: name.clone(),
        ..Meter::default()
    };
    let mut meters = BTreeMap::from_iter(names.into_iter().map(|name| (name, meter(name))));
    for list in lists {
        if list.is_truncated {
            // The tenant may have any meter.
            (meters.values_mut()).for_each(|meter| add_dimensions(meter, list, flags));
            continue;
        }
        for name in list.meters.keys() {
            if let Some(meter) = meters.get_mut(name) {
                add_dimensions(meter, list, flags);
            }
        }
    }
    Chosen {
        meters: meters.into_values().collect(),
        unchecked: (!unchecked.is_empty()).then(|| NameList::owners(&unchecked)),
    }
}

fn add_dimensions(meter: &mut Meter, list: &NameList, flags: &[Carry]) {
    let listed = list.meters.get(&meter.name);
    let is_long = listed.is_some_and(|names| names.len() > TENANT_DIMENSIONS_MAX);
    match &list.tenants {
        Tenants::Tenant(tenant) if list.is_truncated || is_long => {
            meter.crowded.push(tenant.clone());
            let flags = flags.iter().filter(|flag| flag.meter == meter.name);
            let named = flags.flat_map(|flag| &flag.dimensions);
            let named = named.filter(|name| list.has_dimension(&meter.name, name));
            meter.dimensions.extend(named.cloned());
        }
        _ => meter
            .dimensions
            .extend(listed.into_iter().flatten().cloned()),
    }
}
