//! Where a request about one tenant goes.
//!
//! Invariant: a name that a proxy could change is never in a path. Other names are, because every
//! release has those routes.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::error::ClientError;

const NEEDS_UPGRADE: &str = "a proxy could change this name in a path, and the service has no \
                             routes below /tenant: upgrade it, or let the proxy pass them";

/// The target of a request, relative to the address of a coordinator.
pub(super) struct Route {
    pub target: String,
    pub is_by_query: bool,
}

impl Route {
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
        let (name, item) = (encoded(tenant)?, encoded(id)?);
        let by_path = format!("items/{name}/ids/{item}");
        let by_query = format!("tenant/item?tenant={name}&id={item}");
        Ok(Self::of(&[tenant, id], by_path, by_query))
    }

    pub(super) fn usage(tenant: &str) -> Result<Self, ClientError> {
        let name = encoded(tenant)?;
        let by_query = format!("tenant/usage?tenant={name}");
        Ok(Self::of(&[tenant], format!("items/{name}/usage"), by_query))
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

/// Explains the 404 with which a release that takes names only in paths answers at `target`.
pub(super) fn explain(target: &str, mut error: ClientError) -> ClientError {
    if let ClientError::Refused {
        status: 404,
        detail,
        ..
    } = &mut error
        && (target.starts_with("tenant/") || target.starts_with("tenant?"))
    {
        NEEDS_UPGRADE.clone_into(detail);
    }
    error
}

/// Whether a name is still the same after a proxy has decoded its path, perhaps twice, and has
/// normalized or trimmed it. The clients for Python and TypeScript have the same rule.
fn survives_in_path(name: &str) -> bool {
    let is_special = |it: char| it.is_ascii_control() || "/\\%?#;".contains(it);
    !name.contains(is_special) && !name.starts_with(' ') && !name.ends_with([' ', '.'])
}

fn encoded(name: &str) -> Result<String, ClientError> {
    match name {
        "" | "." | ".." => Err(ClientError::Refused {
            status: 400,
            detail: format!("{name:?} can't be a tenant or an id"),
            item_errors: Vec::new(),
        }),
        _ => Ok(utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()),
    }
}
