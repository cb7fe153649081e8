//! The options for parsing a body: its kind and fields, and what happens to invalid items.
//!
//! Invariant: nothing here is detected from the body.

use std::collections::BTreeSet;

use jiff::tz::TimeZone;

use crate::findings::Findings;
use headcount_model::{ErasedTenants, PostKind, Quarter, TenantName};

/// Maximum number of characters of a path. It also limits how deep an item is searched.
pub const PATH_CHARS_MAX: usize = 128;

/// The format of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyFormat {
    /// One item, or an array of items.
    Json,
    /// One item per line, without brackets and commas.
    Ndjson,
}

/// How the elements of a body are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// As objects with the fields of their kind.
    Plain(BodyFormat),
    /// As one CloudEvent in its JSON format.
    CloudEvent,
    /// As an array of CloudEvents.
    CloudEventBatch,
}

/// Describes the body of a post.
#[derive(Debug, Clone)]
pub struct BodySpec {
    /// What the elements are.
    pub kind: PostKind,
    /// How the elements are written.
    pub encoding: Encoding,
    /// The fields that the URL names. With them, a field `value` is ignored: its sender may be
    /// unable to leave it out. Boxed, so that it does not enlarge the future of every request.
    pub names: Option<Box<FieldNames>>,
    /// The amounts that the URL names. Only for readings.
    pub mapping: Option<Box<Mapping>>,
    /// Whether plain items get the present time. Their field `time` is ignored either way.
    pub dates_items: bool,
    /// Maximum number of elements, including invalid ones.
    pub items_max: usize,
}

impl BodySpec {
    /// A body with the usual fields, whose plain items get no time.
    pub const fn new(kind: PostKind, encoding: Encoding, items_max: usize) -> Self {
        Self {
            kind,
            encoding,
            names: None,
            mapping: None,
            dates_items: false,
            items_max,
        }
    }

    /// Whether parsing uses the present time, to date the elements or to validate their times.
    #[inline]
    pub fn needs_clock(&self) -> bool {
        match self.kind {
            PostKind::Items => self.dates_items,
            PostKind::Events | PostKind::Readings => true,
            PostKind::Voids | PostKind::ReadingVoids => false,
        }
    }

    /// The quarter-hour of all elements, if they are items that get the Unix time `now`.
    pub(crate) fn quarter_of_all(&self, now: i64) -> Option<Quarter> {
        (self.kind == PostKind::Items && self.dates_items).then(|| Quarter::nearest(now))
    }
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
    /// Where invalid and doubtful items are counted, also if the body is rejected for them.
    pub findings: Option<&'r mut Findings>,
}

impl<'r> From<Invalid<'r>> for Rules<'r> {
    fn from(invalid: Invalid<'r>) -> Self {
        Self {
            invalid,
            erased: None,
            forbidden: None,
            findings: None,
        }
    }
}

/// Where items have their fields. A path is a field name, or dot-separated names of nested fields.
/// The least nested match wins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldNames {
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

impl FieldNames {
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

/// Where readings have their amounts, if not in the usual fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mapping {
    /// Meters with their paths. If empty, the members of the object `values` are used.
    pub values: Vec<(String, String)>,
    /// Dimensions with their paths. If `None`, the members of the object `dimensions` are used.
    pub dimensions: Option<Vec<(String, String)>>,
    /// The path of the revision; by default `revision`, which may then be absent.
    pub revision_field: Option<String>,
}

impl Mapping {
    /// The names and paths of the values, then of the dimensions.
    pub fn paths(&self) -> impl Iterator<Item = &(String, String)> {
        self.values.iter().chain(self.dimensions.iter().flatten())
    }

    /// Whether `name`, in any case, is an optional field that no parameter has replaced.
    pub(crate) fn reads_usual(&self, name: &str) -> bool {
        (self.dimensions.is_none() && name.eq_ignore_ascii_case("dimensions"))
            || (self.revision_field.is_none() && name.eq_ignore_ascii_case("revision"))
    }
}
