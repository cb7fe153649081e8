//! The errors of the items of a body, each with its location.
//!
//! Invariant: the number of errors is limited, or memory is reserved for each before it is kept.

use std::collections::BTreeSet;
use std::fmt::Display;

use crate::ignored::{Ignored, Sign, Suspect, Suspects};
use crate::json::Field;
use crate::{
    ERASED, FieldNames, Findings, INVALID_ITEMS_MAX, Invalid, ItemError, ParseError, Reason, Rules,
};
use headcount_calendar::looks_like_ticks;
use headcount_model::{CheckedTenant, ErasedTenants, NameError, TenantName};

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

/// What is wrong with a field that would be ignored, so that its item would be dated at arrival.
const OTHER_TIME: &str = "looks like the time, but only the field time is read. Send time, or name \
                          this field with time_field= in the URL, unless it is in a CloudEvent";

/// What is wrong with a time that would be read as Unix nanoseconds, in 1989 or 1990.
const TICKS: &str = "looks like .NET's ticks: send RFC 3339, as ToString(\"o\") writes it, or a \
                     Unix time";

/// What is wrong with the amounts of a reading, in an item or event.
const NOT_A_READING: &str = "has amounts, which only a reading keeps: post readings to /readings, \
                             and void them at /readings/voids. To take only the id, add \
                             id_field=id to the URL";

/// The most characters of a name that an error shows.
const SHOWN_CHARS_MAX: usize = 64;

/// The start of a field's name, for an error.
pub(crate) fn shortened(name: &str) -> &str {
    let end = name.char_indices().nth(SHOWN_CHARS_MAX);
    &name[..end.map_or(name.len(), |(at, _)| at)]
}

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
    forbidden: Option<&'r BTreeSet<TenantName>>,
    /// Whether the items are voids of readings, which may be whole readings from an export.
    pub(crate) voids_readings: bool,
    lack_room: bool,
    /// The custom field paths, by which errors name the fields.
    pub(crate) names: Option<Box<FieldNames>>,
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
    /// The current time, because the route reads no times.
    Now,
    /// The current time, because the item has none.
    Missing,
    /// The item's own time as text, and the current Unix time in seconds.
    Own(&'a str, i64),
}

impl<'r> Faults<'r> {
    #[inline]
    pub(crate) fn new(rules: Rules<'r>) -> Self {
        let mut faults = Self {
            errors: Vec::new(),
            invalid_items: 0,
            last_invalid: None,
            invalid: rules.invalid,
            erased: rules.erased,
            forbidden: rules.forbidden,
            voids_readings: false,
            lack_room: false,
            names: None,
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

    /// Returns the tenant of a field, or adds the error that it is forbidden or erased.
    #[inline]
    pub(crate) fn unless_barred<'i>(
        &mut self,
        place: ItemLocation,
        name: &str,
        tenant: CheckedTenant<'i>,
    ) -> Option<CheckedTenant<'i>> {
        if (self.forbidden).is_some_and(|forbidden| forbidden.contains(tenant.as_str())) {
            self.because(Reason::FORBIDDEN);
            self.next_code = ItemError::TENANT_FORBIDDEN;
            self.of_field(place, name, &"is not among the tenants of the API key");
            return None;
        }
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
        let path = self.names.as_ref().map_or(name, |names| names.path(name));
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

    /// Returns whether an otherwise valid item means what its sender wrote, and adds its error if
    /// not. Records warnings about suspicious fields that are ignored.
    #[inline]
    pub(crate) fn is_as_meant(
        &mut self,
        place: ItemLocation,
        tenant: CheckedTenant<'_>,
        when: When<'_>,
        ignored: &Ignored<'_>,
    ) -> bool {
        if matches!(when, When::Own(text, now) if looks_like_ticks(text, now)) {
            self.because(Reason::TICKS);
            self.of_field(place, "time", &TICKS);
            return false;
        }
        let Some(suspects) = ignored.suspects() else {
            return true;
        };
        if let Some((reason, name, why)) = self.misread(when, suspects) {
            self.because(reason);
            self.of_path(place, &Vec::from_iter(shortened(name).split('.')), &why);
            return false;
        }
        if !self.refuse_all() {
            self.warn_of(place, tenant, when, suspects);
        }
        true
    }

    /// The field that must not be ignored, if there is one, with the reason and the error.
    fn misread<'s>(
        &self,
        when: When<'_>,
        suspects: &'s Suspects<'_>,
    ) -> Option<(Reason, &'s str, &'static str)> {
        // With `id_field`, the sender has chosen what to count in these records.
        let names_id = (self.names.as_ref()).is_some_and(|names| names.id_field.is_some());
        if suspects.has_values && !names_id && !self.voids_readings {
            return Some((Reason::VALUE, "values", NOT_A_READING));
        }
        let time = suspects.time.as_ref()?;
        let is_own = matches!(when, When::Missing) && time.sign >= Sign::Words;
        is_own.then_some((Reason::OTHER_TIME, &time.name, OTHER_TIME))
    }

    fn warn_of(
        &mut self,
        place: ItemLocation,
        tenant: CheckedTenant<'_>,
        when: When<'_>,
        suspects: &Suspects<'_>,
    ) {
        let time = suspects.time.as_ref().filter(|suspect| match when {
            // Senders of undated items rarely mean a time to count, so require a name like `time`.
            When::Never => suspect.sign == Sign::Name,
            When::Now | When::Missing => true,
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

    /// Lets `extend` add to the errors. It must ask its second argument for room for the bytes.
    pub(crate) fn extend_errors(
        &mut self,
        extend: impl FnOnce(&mut [ItemError], &mut dyn FnMut(usize) -> bool),
    ) {
        extend(&mut self.errors, &mut |bytes| match &mut self.invalid {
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
