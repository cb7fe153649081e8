//! The options for parsing a body: its format, its fields, and what happens to invalid items.
//!
//! Invariant: nothing here is detected from the body.

use std::collections::BTreeSet;

use jiff::tz::TimeZone;

use crate::findings::Findings;
use headcount_model::{ErasedTenants, TenantName};

/// Maximum number of characters of a path. It also limits how deep an item is searched.
pub const PATH_CHARS_MAX: usize = 128;

/// The format of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// One item, or an array of items.
    Json,
    /// One item per line, without brackets and commas.
    Ndjson,
}

/// The kind of a body whose items get a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dated {
    /// Items. All get the present time; a field `time` is ignored.
    Items(Format),
    /// Events: items that may have a field `time`.
    Events(Format),
    /// One CloudEvent in its JSON format.
    CloudEvent,
    /// An array of CloudEvents.
    CloudEventBatch,
}

/// How a body with invalid items is handled.
pub enum Invalid<'r> {
    /// The body is rejected.
    RefusesAll,
    /// The valid items are returned, with the errors of the others. The function is called before
    /// each error is kept, and returns whether there is room for that many bytes.
    IsLeftOut(&'r mut dyn FnMut(usize) -> bool),
}

/// What the caller decides about invalid items.
pub struct Rules<'r> {
    /// How invalid items are handled.
    pub invalid: Invalid<'r>,
    /// Tenants whose items are invalid. That costs a search for each item.
    pub erased: Option<&'r ErasedTenants>,
    /// Tenants that the sender's API key is not for. Their items are invalid too.
    pub forbidden: Option<&'r BTreeSet<TenantName>>,
    /// Whether the items are voids of readings, which may be whole readings from an export.
    pub voids_readings: bool,
    /// Where invalid and doubtful items are counted, also if the body is rejected for them.
    pub findings: Option<&'r mut Findings>,
}

impl<'r> From<Invalid<'r>> for Rules<'r> {
    fn from(invalid: Invalid<'r>) -> Self {
        Self {
            invalid,
            erased: None,
            forbidden: None,
            voids_readings: false,
            findings: None,
        }
    }
}

/// Where items have their fields. A path is a field name, or dot-separated names of nested fields.
/// The least nested match wins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layout {
    /// The path of the id; by default `id`.
    pub id_field: Option<String>,
    /// The path of the tenant; by default `tenant`.
    pub tenant_field: Option<String>,
    /// The path of the time; by default `time`, which may then be absent.
    pub time_field: Option<String>,
    /// The tenant of all items. An item that names another tenant is invalid.
    pub tenant: Option<TenantName>,
    /// The zone of times without an offset.
    pub zone: Option<TimeZone>,
}

impl Layout {
    /// The path of the field that is usually called `name`.
    pub(crate) fn path<'l>(&'l self, name: &'l str) -> &'l str {
        let named = match name {
            "id" => &self.id_field,
            "tenant" => &self.tenant_field,
            "time" => &self.time_field,
            _ => &None,
        };
        named.as_deref().unwrap_or(name)
    }

    /// The paths that every item must have.
    pub(crate) fn required(&self) -> Vec<&str> {
        let needs_tenant = self.tenant.is_none() || self.tenant_field.is_some();
        let tenant = needs_tenant.then(|| self.path("tenant"));
        let paths = [Some(self.path("id")), tenant, self.time_field.as_deref()];
        paths.into_iter().flatten().collect()
    }
}

/// Which time items get. The number is the present Unix time, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timing {
    /// No time.
    Undated,
    /// The current time.
    Now(i64),
    /// Each item's own time, as for events.
    Own(i64),
}
