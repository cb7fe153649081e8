//! Validates items one by one, and collects them by tenant, or collects their errors.
//!
//! Invariant: after the first error no items are returned, unless invalid items are left out.

use crate::json::{Field, RawItem};
use crate::{INVALID_ITEMS_MAX, Invalid, ItemError, Items, ParseError};
use headcount_model::{
    CheckedTenant, GroupedItems, ItemHash, NameError, TenantItems, check_item_id,
};

/// Size of an error without its texts, in bytes: an estimate that is rather too large. The texts
/// count twice, because they are kept once and written once.
const FAULT_BYTES: usize = size_of::<ItemError>() + 64;

/// What is wrong with a [`Field::Inexact`].
const INEXACT: &str = "must not be a number with a fraction or an exponent: write all digits of \
                       the integer, or put it in quotes";

/// Collects valid items by tenant, and errors.
pub(crate) struct Collector<'r> {
    items_max: usize,
    /// The number of items read, valid or not.
    read: usize,
    tenants: Vec<TenantItems>,
    errors: Vec<ItemError>,
    invalid_items: usize,
    invalid: Invalid<'r>,
    stopped: Option<StopReason>,
}

/// Why reading stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StopReason {
    TooMany,
    NoRoom,
}

impl<'r> Collector<'r> {
    pub(crate) fn new(items_max: usize, invalid: Invalid<'r>) -> Self {
        Self {
            items_max,
            read: 0,
            tenants: Vec::new(),
            errors: Vec::new(),
            invalid_items: 0,
            invalid,
            stopped: None,
        }
    }

    /// Discards everything collected, to read the same body in another way.
    pub(crate) fn start_again(&mut self) {
        self.read = 0;
        self.tenants.clear();
        self.errors.clear();
        self.invalid_items = 0;
        self.stopped = None;
    }

    /// Whether reading must stop: the body is rejected, whatever follows.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.is_some()
    }

    /// Whether invalid items are left out.
    pub(crate) fn leaves_out(&self) -> bool {
        matches!(self.invalid, Invalid::IsLeftOut(_))
    }

    /// Adds the item with this index. `position` is its place in the array, if the body is one.
    pub(crate) fn take(&mut self, index: usize, position: Option<usize>, item: &RawItem<'_>) {
        if !self.has_room() {
            return;
        }
        match item {
            RawItem::Other(found) => {
                let detail =
                    format!("must be an object with the fields id and tenant, not {found}");
                self.fault(index, position, "", detail);
            }
            RawItem::Object { id, tenant } => {
                let checked = |id| check_item_id(id).map(|()| id);
                let id = self.field(index, position, "/id", id, checked);
                let tenant = self.field(index, position, "/tenant", tenant, CheckedTenant::new);
                if let (Some(id), Some(tenant)) = (id, tenant) {
                    self.add(tenant, ItemHash::of_id(id));
                }
            }
        }
    }

    /// Adds the error of an element with this index that is not valid JSON.
    pub(crate) fn take_broken(&mut self, index: usize, detail: String) {
        if self.has_room() {
            self.fault(index, None, "", detail);
        }
    }

    fn has_room(&mut self) -> bool {
        if self.read >= self.items_max {
            self.stopped = Some(StopReason::TooMany);
            return false;
        }
        self.read += 1;
        true
    }

    /// Returns the checked text of a field, or adds its error.
    fn field<'i, T>(
        &mut self,
        index: usize,
        position: Option<usize>,
        pointer: &str,
        field: &'i Field<'_>,
        check: impl FnOnce(&'i str) -> Result<T, NameError>,
    ) -> Option<T> {
        let why = match field {
            Field::Text(text) => match check(text) {
                Ok(checked) => return Some(checked),
                Err(error) => error.to_string(),
            },
            Field::Missing => "is missing".to_owned(),
            Field::Repeated => "occurs more than once".to_owned(),
            Field::Unpaired => {
                "must not contain one half of a surrogate pair (\\ud800 to \\udfff)".to_owned()
            }
            Field::Inexact => INEXACT.to_owned(),
            Field::Other(found) => format!("must be a string or an integer, not {found}"),
        };
        let detail = format!("{} {why}", &pointer[1..]);
        self.fault(index, position, pointer, detail);
        None
    }

    /// Adds an error at `pointer` within an item.
    fn fault(&mut self, index: usize, position: Option<usize>, pointer: &str, detail: String) {
        let pointer = match position {
            Some(position) => format!("/{position}{pointer}"),
            None => pointer.to_owned(),
        };
        // The errors of an item are consecutive.
        if self.errors.last().is_none_or(|last| last.index != index) {
            self.invalid_items += 1;
        }
        let is_named = match &mut self.invalid {
            Invalid::RefusesAll => self.invalid_items <= INVALID_ITEMS_MAX,
            Invalid::IsLeftOut(room) => {
                let has_room = room(FAULT_BYTES + 2 * (pointer.len() + detail.len()));
                if !has_room {
                    self.stopped = Some(StopReason::NoRoom);
                }
                has_room
            }
        };
        if is_named {
            self.errors.push(ItemError {
                index,
                pointer,
                detail,
            });
        }
    }

    fn add(&mut self, tenant: CheckedTenant<'_>, hash: ItemHash) {
        if !self.errors.is_empty() && !self.leaves_out() {
            return;
        }
        match self.tenants.last_mut() {
            // Consecutive items often have the same tenant.
            Some(last) if last.tenant.as_str() == tenant.as_str() => last.hashes.push(hash),
            _ => self.tenants.push(TenantItems {
                tenant: tenant.into(),
                hashes: [hash].into(),
            }),
        }
    }

    pub(crate) fn finish(self) -> Result<Items, ParseError> {
        match self.stopped {
            Some(StopReason::TooMany) => return Err(ParseError::TooMany(self.items_max)),
            Some(StopReason::NoRoom) => return Err(ParseError::NoRoom),
            None => {}
        }
        if !self.errors.is_empty() && !self.leaves_out() {
            return Err(ParseError::Invalid(self.errors));
        }
        Ok(Items {
            tenants: GroupedItems::from(self.tenants),
            count: self.read - self.invalid_items,
            left_out: self.errors,
        })
    }
}
