//! Where a request about one tenant goes.
//!
//! Invariant: a name that a proxy could change is never in a path.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::error::ClientError;

/// The target of a request, relative to the address of a coordinator.
pub(super) struct TenantRoute {
    pub target: String,
    pub is_by_query: bool,
}

impl TenantRoute {
    pub(super) fn count(tenant: &str) -> Result<Self, ClientError> {
        let name = encoded(tenant)?;
        let by_path = format!("items/{name}/count");
        Ok(Self::of(
            &[tenant],
            by_path,
            format!("counts?tenant={name}"),
        ))
    }

    pub(super) fn item(tenant: &str, id: &str) -> Result<Self, ClientError> {
        let name = encoded(tenant)?;
        let item = encoded(id)?;
        let by_path = format!("items/{name}/ids/{item}");
        let by_query = format!("tenant/item?tenant={name}&id={item}");
        Ok(Self::of(&[tenant, id], by_path, by_query))
    }

    pub(super) fn usage(tenant: &str) -> Result<Self, ClientError> {
        let name = encoded(tenant)?;
        let by_query = format!("tenant/usage?tenant={name}");
        Ok(Self::of(&[tenant], format!("items/{name}/usage"), by_query))
    }

    pub(super) fn cohorts(tenant: &str) -> Result<Self, ClientError> {
        let name = encoded(tenant)?;
        let by_path = format!("items/{name}/cohorts");
        let by_query = format!("tenant/cohorts?tenant={name}");
        Ok(Self::of(&[tenant], by_path, by_query))
    }

    pub(super) fn reading(tenant: &str, id: &str) -> Result<Self, ClientError> {
        let name = encoded(tenant)?;
        let reading = encoded(id)?;
        let by_path = format!("items/{name}/readings/{reading}");
        let by_query = format!("tenant/reading?tenant={name}&id={reading}");
        Ok(Self::of(&[tenant, id], by_path, by_query))
    }

    pub(super) fn readings(tenant: &str) -> Result<Self, ClientError> {
        let name = encoded(tenant)?;
        let by_path = format!("items/{name}/readings");
        let by_query = format!("tenant/readings?tenant={name}");
        Ok(Self::of(&[tenant], by_path, by_query))
    }

    pub(super) fn meters(tenant: &str) -> Result<Self, ClientError> {
        let name = encoded(tenant)?;
        let by_query = format!("tenant/meters?tenant={name}");
        Ok(Self::of(
            &[tenant],
            format!("items/{name}/meters"),
            by_query,
        ))
    }

    pub(super) fn meter(tenant: &str, meter: &str) -> Result<Self, ClientError> {
        let name = encoded(tenant)?;
        let of = encoded(meter)?;
        let by_path = format!("items/{name}/meters/{of}");
        let by_query = format!("tenant/meter?tenant={name}&meter={of}");
        Ok(Self::of(&[tenant, meter], by_path, by_query))
    }

    /// This route has no query-string variant, so the caller checks the name in the answer.
    pub(super) fn meter_of_all(meter: &str) -> Result<Self, ClientError> {
        Ok(Self {
            target: format!("meters/{}", encoded(meter)?),
            is_by_query: false,
        })
    }

    pub(super) fn erase(tenant: &str) -> Result<Self, ClientError> {
        let name = encoded(tenant)?;
        let by_query = format!("tenant?tenant={name}");
        Ok(Self::of(&[tenant], format!("tenants/{name}"), by_query))
    }

    pub(super) fn reopen(tenant: &str) -> Result<Self, ClientError> {
        let name = encoded(tenant)?;
        let by_path = format!("tenants/{name}/reopen");
        let by_query = format!("tenant/reopen?tenant={name}");
        Ok(Self::of(&[tenant], by_path, by_query))
    }

    fn of(names: &[&str], by_path: String, by_query: String) -> Self {
        let is_by_query = !names.iter().all(|name| survives_in_path(name));
        Self {
            target: if is_by_query { by_query } else { by_path },
            is_by_query,
        }
    }
}

/// Whether a name is still the same after a proxy has decoded its path, perhaps twice, and has
/// normalized or trimmed it. The clients for Python and TypeScript have the same rule.
fn survives_in_path(name: &str) -> bool {
    let is_special =
        |character: char| character.is_ascii_control() || "/\\%?#;".contains(character);
    !name.contains(is_special) && !name.starts_with(' ') && !name.ends_with([' ', '.'])
}

fn encoded(name: &str) -> Result<String, ClientError> {
    match name {
        "" | "." | ".." => Err(ClientError::refused(
            400,
            format!("{name:?} can't be a tenant or an id"),
        )),
        _ => Ok(utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()),
    }
}
