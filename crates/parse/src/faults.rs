//! The errors of the items of a body, each with its location.
//!
//! Invariant: the number of errors is limited, or memory is reserved for each before it is kept.

use std::fmt::Display;

use crate::found::Body;
use crate::ignored::{Ignored, Sign, Suspect};
use crate::json::Field;
use crate::{
    ERASED, Findings, INVALID_ITEMS_MAX, Invalid, ItemError, Layout, ParseError, Reason, Rules,
};
use headcount_calendar::looks_like_ticks;
use headcount_model::{CheckedTenant, ErasedTenants, NameError};

/// A generous estimate of an error's size in bytes, without its strings. The strings count twice:
/// once stored, and once in the response.
const FAULT_BYTES: usize = size_of::<ItemError>() + 64;

/// What is wrong with a [`Field::Missing`].
pub(crate) const MISSING: &str = "is missing";

/// What is wrong with a [`Field::Repeated`].
pub(crate) const REPEATED: &str = "occurs more than once";

/// What is wrong with a [`Field::Unpaired`].
pub(crate) const UNPAIRED: &str =
    "must not contain one half of a surrogate pair (\\ud800 to \\udfff)";

/// What is wrong with a [`Field::Inexact`].
const INEXACT: &str = "must not be a number with a fraction or an exponent: write all digits of \
                       the integer, or put it in quotes";

/// The JSON Pointer to a nested field.
pub(crate) fn pointer_to<'n>(path: impl Iterator<Item = &'n str>) -> String {
    let escaped = |name: &str| format!("/{}", name.replace('~', "~0").replace('/', "~1"));
    path.map(escaped).collect()
}

/// Where an item is.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ItemLocation {
    pub(crate) index: usize,
    /// The item's position in the array, if the body is an array.
    pub(crate) position: Option<usize>,
}

impl ItemLocation {
    /// The location of an item outside an array.
    pub(crate) fn alone(index: usize) -> Self {
        let position = None;
        Self { index, position }
    }
}

/// Collects errors.
pub(crate) struct Faults<'r> {
    errors: Vec<ItemError>,
    invalid_items: usize,
    /// The index of the last invalid item.
    last_invalid: Option<usize>,
    invalid: Invalid<'r>,
    erased: Option<&'r ErasedTenants>,
    lack_room: bool,
    /// The custom field paths, by which errors name the fields.
    pub(crate) layout: Option<Box<Layout>>,
    findings: Option<&'r mut Findings>,
    /// Why the current item is invalid.
    reason: Option<Reason>,
    /// The [`ItemError::code`] of the next error that is added.
    pub(crate) next_code: &'static str,
}

/// Which time an item gets.
#[derive(Clone, Copy)]
pub(crate) enum When<'a> {
    Never,
    Now,
    /// The item's own time as text, and the current Unix time in seconds.
    Own(&'a str, i64),
}

impl<'r> Faults<'r> {
    pub(crate) fn new(rules: Rules<'r>) -> Self {
        let mut faults = Self {
            errors: Vec::new(),
            invalid_items: 0,
            last_invalid: None,
            invalid: rules.invalid,
            erased: rules.erased,
            lack_room: false,
            layout: None,
            findings: rules.findings,
            reason: None,
            next_code: ItemError::INVALID,
        };
        // The findings may be left over from an earlier parse of the body.
        faults.clear();
        faults
    }

    pub(crate) fn clear(&mut self) {
        self.errors.clear();
        self.invalid_items = 0;
        self.last_invalid = None;
        self.lack_room = false;
        if let Some(findings) = &mut self.findings {
            **findings = Findings::default();
        }
    }

    /// Whether reserving memory for an error has failed.
    pub(crate) fn lack_room(&self) -> bool {
        self.lack_room
    }

    /// Whether invalid items are left out.
    pub(crate) fn leave_out(&self) -> bool {
        matches!(self.invalid, Invalid::IsLeftOut(_))
    }

    /// Whether the body is rejected already, so that its valid items need not be kept.
    pub(crate) fn refuse_all(&self) -> bool {
        !self.errors.is_empty() && !self.leave_out()
    }

    /// Returns the checked text of a field, or adds its error.
    pub(crate) fn field<'i, T>(
        &mut self,
        place: ItemLocation,
        name: &str,
        field: &'i Field<'_>,
        check: impl FnOnce(&'i str) -> Result<T, NameError>,
    ) -> Option<T> {
        match field {
            Field::Text(text) => return self.checked(place, name, check(text)),
            Field::Missing => self.of_field(place, name, &MISSING),
            Field::Repeated => self.of_field(place, name, &REPEATED),
            Field::Unpaired => self.of_field(place, name, &UNPAIRED),
            Field::Inexact => self.of_field(place, name, &INEXACT),
            Field::Other(found) => {
                let why = format!("must be a string or an integer, not {found}");
                self.of_field(place, name, &why);
            }
        }
        None
    }

    /// Returns the value of a field, or adds its error.
    pub(crate) fn checked<T>(
        &mut self,
        place: ItemLocation,
        name: &str,
        value: Result<T, impl Display>,
    ) -> Option<T> {
        value.map_err(|why| self.of_field(place, name, &why)).ok()
    }

    /// Returns the tenant of a field, or adds the error that it is erased.
    #[inline]
    pub(crate) fn unless_erased<'i>(
        &mut self,
        place: ItemLocation,
        name: &str,
        tenant: CheckedTenant<'i>,
    ) -> Option<CheckedTenant<'i>> {
        if self
            .erased
            .is_some_and(|erased| erased.contains(tenant.as_str()))
        {
            self.because(Reason::ERASED);
            self.next_code = ItemError::TENANT_ERASED;
            self.of_field(place, name, &ERASED);
            return None;
        }
        Some(tenant)
    }

    /// Adds the error of a field. In the message, `why` follows the field's name.
    #[cold]
    pub(crate) fn of_field(&mut self, place: ItemLocation, name: &str, why: &dyn Display) {
        self.because(Reason::of_field(name));
        let path = self
            .layout
            .as_ref()
            .map_or(name, |layout| layout.path(name));
        let path = path.to_owned();
        self.of_path(place, &Vec::from_iter(path.split('.')), why);
    }

    /// Adds an error for the nested field at `path`.
    pub(crate) fn of_path(&mut self, place: ItemLocation, path: &[&str], why: &dyn Display) {
        let pointer = pointer_to(path.iter().copied());
        self.add(place, &pointer, format!("{} {why}", path.join(".")));
    }

    /// Adds the error of an element that is not an object.
    #[cold]
    pub(crate) fn of_item(&mut self, place: ItemLocation, detail: String) {
        self.because(Reason::NO_OBJECT);
        self.add(place, "", detail);
        self.end_item(place, || None);
    }

    /// Sets why the current item is invalid. The first reason wins.
    pub(crate) fn because(&mut self, reason: Reason) {
        self.reason.get_or_insert(reason);
    }

    /// Adds the current item to the findings if it is invalid.
    #[inline]
    pub(crate) fn end_item<'f>(
        &mut self,
        place: ItemLocation,
        tenant: impl FnOnce() -> Option<&'f str>,
    ) {
        if let (Some(reason), Some(findings)) = (self.reason.take(), &mut self.findings) {
            let tenant = tenant().filter(|name| CheckedTenant::new(name).is_ok());
            findings.invalid.add(reason, place.index, tenant, None);
        }
    }

    /// Records warnings about a valid item: a time in .NET ticks, or a suspicious ignored field.
    #[inline]
    pub(crate) fn doubt(
        &mut self,
        place: ItemLocation,
        tenant: CheckedTenant<'_>,
        when: When<'_>,
        ignored: &Ignored<'_>,
    ) {
        if matches!(when, When::Own(text, now) if looks_like_ticks(text, now)) {
            let path = self
                .layout
                .as_ref()
                .and_then(|layout| layout.time_field.clone());
            let field = path.map(|path| Suspect {
                name: path.into(),
                sign: Sign::Name,
            });
            self.warn(Reason::TICKS, place, tenant, field.as_ref());
        }
        let Some(suspects) = ignored.suspects() else {
            return;
        };
        let time = suspects.time.as_ref().filter(|suspect| match when {
            // Senders of undated items rarely mean a time to count, so require a name like `time`.
            When::Never => suspect.sign == Sign::Name,
            When::Now => true,
            When::Own(..) => false,
        });
        for (reason, field) in [
            (Reason::IGNORED_TIME, time),
            (Reason::IGNORED_AMOUNT, suspects.amount.as_ref()),
            (Reason::IGNORED_READING, suspects.reading.as_ref()),
        ] {
            if field.is_some() {
                self.warn(reason, place, tenant, field);
            }
        }
    }

    #[cold]
    pub(crate) fn warn(
        &mut self,
        reason: Reason,
        at: ItemLocation,
        tenant: CheckedTenant<'_>,
        field: Option<&Suspect<'_>>,
    ) {
        if let Some(findings) = &mut self.findings {
            let tenant = Some(tenant.as_str());
            findings.doubtful.add(reason, at.index, tenant, field);
        }
    }

    /// Adds an error at `pointer` within an item.
    fn add(&mut self, place: ItemLocation, pointer: &str, detail: String) {
        let ItemLocation { index, position } = place;
        let pointer = match position {
            Some(position) => format!("/{position}{pointer}"),
            None => pointer.to_owned(),
        };
        // The errors of an item are consecutive.
        if self.last_invalid.replace(index) != Some(index) {
            self.invalid_items += 1;
        }
        let is_named = match &mut self.invalid {
            Invalid::RefusesAll => self.invalid_items <= INVALID_ITEMS_MAX,
            Invalid::IsLeftOut(room) => {
                let has_room = room(FAULT_BYTES + 2 * (pointer.len() + detail.len()));
                self.lack_room |= !has_room;
                has_room
            }
        };
        let code = std::mem::replace(&mut self.next_code, ItemError::INVALID);
        if is_named {
            self.errors.push(ItemError {
                index,
                pointer,
                detail,
                code,
            });
        }
    }

    /// Whether there are errors to return.
    pub(crate) fn has_errors(&self) -> bool {
        !self.errors.is_empty() && !self.lack_room
    }

    /// Adds to the errors of missing fields what `body` has instead.
    pub(crate) fn explain(&mut self, body: &Body<'_>) {
        body.explain(&mut self.errors, &mut |bytes| match &mut self.invalid {
            Invalid::RefusesAll => true,
            Invalid::IsLeftOut(room) => room(2 * bytes),
        });
    }

    /// Returns how many of the `read` items were left out, and their errors.
    pub(crate) fn finish(mut self, read: usize) -> Result<(usize, Vec<ItemError>), ParseError> {
        if self.lack_room {
            return Err(ParseError::NoRoom);
        }
        if let Some(findings) = &mut self.findings {
            findings.valid = read - self.invalid_items;
        }
        if self.refuse_all() {
            Err(ParseError::Invalid(self.errors))
        } else {
            Ok((self.invalid_items, self.errors))
        }
    }
}
