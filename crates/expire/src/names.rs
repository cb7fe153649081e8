//! Chooses the meters and dimensions that an expiry reads, if some tenants have very many.
//!
//! Invariant: a tenant's names never hide another tenant's meter or a name in `--carry`. The
//! tenants whose meters are not all chosen are reported.

use std::collections::{BTreeMap, BTreeSet};

use headcount_books::{FolderTenants, NameList, confirm_names, divide_names};
use headcount_client::MeterTenants;

use crate::error::Error;
use crate::expiry::{ExpiryMeter, HorizonRise, with_prefix};
use crate::options::Carry;

/// A list with more names than this is divided by tenants.
const LIST_NAMES_MAX: usize = 1_000;
/// The meters that are read if the service can't list all at once. Each takes two reads or more.
const METERS_MAX: usize = 1_000;
/// With more meters than this, listing a tenant's readings costs less than reading each meter.
const TENANT_METERS_MAX: usize = 500;
/// With more dimensions than this in a meter, a tenant's carried readings are listed instead.
pub(crate) const TENANT_DIMENSIONS_MAX: usize = 100;

pub(crate) struct Chosen {
    pub meters: Vec<ExpiryMeter>,
    /// The tenants whose readings are [listed](crate::listed), instead of read meter by meter.
    pub listed: Vec<String>,
    /// Names the tenants that may have further meters.
    pub unchecked: Option<String>,
}

/// Returns `None` if the tenants with too many names can't be told from the others.
pub(crate) async fn read(expiry: &HorizonRise<'_>) -> Result<Option<Chosen>, Error> {
    let whole = NameList::read(expiry.service, FolderTenants::Prefix(String::new())).await?;
    let meters_max = if whole.is_truncated {
        METERS_MAX
    } else {
        usize::MAX
    };
    let lists = if whole.is_truncated || whole.size() > LIST_NAMES_MAX {
        divide(expiry, whole).await?
    } else {
        vec![whole]
    };
    let is_mixed =
        |list: &NameList| list.is_truncated && matches!(list.tenants, FolderTenants::Prefix(_));
    Ok((!lists.iter().any(is_mixed)).then(|| choose(&lists, &expiry.options.carry, meters_max)))
}

async fn divide(expiry: &HorizonRise<'_>, whole: NameList) -> Result<Vec<NameList>, Error> {
    let HorizonRise {
        service,
        options,
        start,
        ..
    } = expiry;
    let excess = |list: &NameList| list.size().saturating_sub(LIST_NAMES_MAX);
    let mut lists = divide_names(service, whole, excess).await?;
    for Carry {
        meter, dimensions, ..
    } in &options.carry
    {
        let dimensions = Vec::from_iter(dimensions.iter().map(String::as_str));
        confirm_names(service, &mut lists, (meter, &dimensions), *start).await?;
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
    let meter = |name: &String| ExpiryMeter {
        name: name.clone(),
        ..ExpiryMeter::default()
    };
    let mut meters = BTreeMap::from_iter(names.into_iter().map(|name| (name, meter(name))));
    add_owners(&mut meters, &lists);
    let listed = mark_listed(&mut meters, &lists);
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
        listed,
        unchecked: (!unchecked.is_empty()).then(|| NameList::owners(&unchecked)),
    }
}

/// Confines each meter's reads to the lists that have the meter. A read passes every tenant that it
/// selects, so otherwise tenants with meters of their own would take quadratic time.
fn add_owners(meters: &mut BTreeMap<&String, ExpiryMeter>, lists: &[&NameList]) {
    // The tenant of a truncated list may have any meter. `METERS_MAX` then bounds the reads.
    if lists.iter().any(|list| list.is_truncated) {
        return;
    }
    let mut lists = lists.to_vec();
    lists.sort_by_key(|&list| match &list.tenants {
        FolderTenants::Tenant(name) | FolderTenants::Prefix(name) => name,
    });
    for list in &lists {
        let owner = match &list.tenants {
            FolderTenants::Tenant(name) => MeterTenants::One(name.clone()),
            FolderTenants::Prefix(prefix) => with_prefix(prefix),
        };
        for name in list.meters.keys() {
            if let Some(meter) = meters.get_mut(name) {
                meter.owners.push(owner.clone());
            }
        }
    }
    // A meter that most lists have takes fewer requests if all tenants are read together.
    for meter in meters.values_mut() {
        if 2 * meter.owners.len() > lists.len() {
            meter.owners.clear();
        }
    }
}

/// Marks the meters that only tenants with very many meters have, and returns those tenants.
fn mark_listed(meters: &mut BTreeMap<&String, ExpiryMeter>, lists: &[&NameList]) -> Vec<String> {
    if lists.iter().any(|list| list.is_truncated) {
        return Vec::new();
    }
    let mut listed = Vec::new();
    let mut of_others = BTreeSet::new();
    for list in lists {
        match &list.tenants {
            FolderTenants::Tenant(tenant) if list.meters.len() > TENANT_METERS_MAX => {
                listed.push(tenant.clone());
            }
            _ => of_others.extend(list.meters.keys()),
        }
    }
    for meter in meters.values_mut() {
        meter.is_listed = !of_others.contains(&meter.name);
    }
    listed
}

fn add_dimensions(meter: &mut ExpiryMeter, list: &NameList, flags: &[Carry]) {
    let listed = list.meters.get(&meter.name);
    let is_long = listed.is_some_and(|names| names.len() > TENANT_DIMENSIONS_MAX);
    match &list.tenants {
        FolderTenants::Tenant(tenant) if list.is_truncated || is_long => {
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
