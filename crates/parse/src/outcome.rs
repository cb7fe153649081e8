//! What parsing returns: the items of a body, or its errors.
//!
//! Invariant: error locations are relative to the whole body.

use serde::Serialize;
use thiserror::Error;

use crate::posted::PostedReading;
use headcount_model::GroupedItems;
use headcount_model::plural::counted;

/// Maximum number of invalid items that the error of a rejected body names.
pub(crate) const INVALID_ITEMS_MAX: usize = 100;

/// The error for an erased tenant. The message follows the field's name.
pub const ERASED: &str = "is erased, and takes no items, events or voids; use a new name, or \
    `headcount erase --reopen` on a single node";

/// An error of one item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Fault))]
pub struct ItemError {
    /// The index of the item in the array or, in NDJSON, of its line. It starts at 0.
    pub index: usize,
    /// A JSON Pointer (RFC 6901) to the error, within the body or, in NDJSON, within the line.
    pub pointer: String,
    /// What is wrong.
    pub detail: String,
    /// The kind of error, for programs: `time-ahead`, `tenant-erased`, `tenant-forbidden` or
    /// `invalid`. Later releases may add kinds.
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub code: &'static str,
}

impl ItemError {
    /// The code of a time that is too far ahead of the service's clock.
    pub(crate) const TIME_AHEAD: &str = "time-ahead";
    /// The code of an item whose tenant is erased.
    pub const TENANT_ERASED: &str = "tenant-erased";
    /// The code of an item whose tenant the API key is not for.
    pub(crate) const TENANT_FORBIDDEN: &str = "tenant-forbidden";
    /// The code of any other error.
    pub const INVALID: &str = "invalid";
}

/// Why a body is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ParseError {
    /// The body is not valid JSON or NDJSON.
    #[error("{detail}")]
    Malformed {
        /// In NDJSON, the index of the line.
        line: Option<usize>,
        /// What is wrong, and where.
        detail: String,
    },
    /// Some items are invalid: the errors of the first `INVALID_ITEMS_MAX` invalid items.
    #[error("the items have {}", counted(.0.len(), "error"))]
    Invalid(Vec<ItemError>),
    /// There are more items than allowed.
    #[error("the body has more than {0} items")]
    TooMany(usize),
    /// Memory for the errors of the invalid items could not be reserved.
    #[error("no room for the errors of the invalid items")]
    NoRoom,
}

/// A body's items.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Items {
    /// The valid items by tenant, and events also by quarter-hour.
    pub tenants: GroupedItems,
    /// The number of these items, including duplicates.
    pub count: usize,
    /// The errors of the items that were left out, in their order; see
    /// [`crate::Invalid::IsLeftOut`].
    pub left_out: Vec<ItemError>,
    /// For each of the [readings](GroupedItems::readings), its place in the body.
    pub readings: Vec<PostedReading>,
}

impl From<GroupedItems> for Items {
    fn from(tenants: GroupedItems) -> Self {
        Self {
            tenants,
            ..Self::default()
        }
    }
}
