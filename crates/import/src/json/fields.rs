//! Extracts the id, the tenant and the time from a JSON row.
//!
//! Invariant: an object with the wanted fields is a plain row. Only a file without plain rows falls
//! back to CloudEvents, or to an array of rows inside a wrapper object. Even an invalid or skipped
//! row rules out the array.

use super::cloud_event;
use super::object::{
    self, ObjectMembers, find, members, not_an_object, objects, only_array, paths,
};
use super::posted;
use super::reading::{self, More};
use super::wanted::{is_row, missing};
use crate::columns::names_of;
use crate::options::ColumnRole;
use crate::rows::RowValidator;
use crate::source::Earlier;
use crate::value::Value;
use crate::{FileReadError, RowProblem, Warning};

/// Maximum number of fields that every row needs: id, tenant and time.
const WANTED_MAX: usize = 3;

/// Whether a file has a plain row: an object that itself has valid wanted fields.
#[derive(Clone, Copy, Default, PartialEq)]
enum Plain {
    #[default]
    NotAsked,
    Some,
    None,
    /// A pipe, which can't be read ahead, had no plain row before its first CloudEvent or wrapper.
    NoneYet,
}

/// The wanted fields of a file's rows.
#[derive(Default)]
pub(super) struct WantedFields {
    /// For each field, whether any row had it.
    seen: [bool; WANTED_MAX],
    /// Per field, the error if no row has it: with `--null`, a mistyped name would skip every row.
    unseen: [Option<FileReadError>; WANTED_MAX],
    more: More,
    plain: Plain,
    /// Whether an object outside a wrapper's array was itself a row, valid or not.
    has_own_row: bool,
    /// Whether the current rows come from the array of a wrapper object.
    pub is_inside: bool,
}

impl WantedFields {
    /// Processes a row or, if the object is a wrapper, returns its array of rows.
    pub(super) fn take<'j>(
        &mut self,
        line: u64,
        json: &'j [u8],
        rows: &mut RowValidator<'_>,
    ) -> Result<Option<&'j str>, FileReadError> {
        let Ok(json) = str::from_utf8(json) else {
            return rows.invalid(line, &rows.not_text()).map(|()| None);
        };
        let object = match members(json) {
            Ok(object) => object,
            Err(error) => {
                return rows
                    .invalid(line, &not_an_object(json, &error))
                    .map(|()| None);
            }
        };
        let is_cloud_event = cloud_event::is_one(&object);
        if !self.has_own_row && !self.is_inside && !is_cloud_event {
            self.has_own_row = is_own_row(&object, rows);
        }
        // Readings always follow the CloudEvent rules: no older load has counted them by columns.
        rows.context.is_cloud_event = is_cloud_event && rows.options.readings.is_some();
        (rows.context.revision, rows.context.has_invalid_revision) = (None, false);
        if rows.context.is_cloud_event {
            rows.note_revision(&find(&object, "revision", ColumnRole::Id));
            return self.take_plain(line, &object, rows).map(|()| None);
        } else if is_cloud_event {
            if self.takes_cloud_event(&object, rows)? {
                return cloud_event::take(line, json, rows).map(|()| None);
            }
            rows.warn(line, Warning::CloudEvent, b"specversion")?;
        } else if self.may_have_array(rows)
            && let Some(array) = self.array_of_rows(&object, rows)
            && self.lacks_plain_rows(rows)?
        {
            return name_array(line, &object, rows).map(|()| Some(array));
        }
        if self.plain == Plain::NoneYet && !self.is_inside && is_row(&object, rows) {
            self.plain = Plain::Some;
        }
        self.take_plain(line, &object, rows).map(|()| None)
    }

    fn take_plain(
        &mut self,
        line: u64,
        object: &ObjectMembers<'_>,
        rows: &mut RowValidator<'_>,
    ) -> Result<(), FileReadError> {
        let has_values = posted::has_values(object);
        if has_values {
            rows.take_for_readings();
        }
        // With flags for columns, the rows only happen to have a field of that name.
        rows.is_own_export = rows.options.as_posted()
            || has_values && rows.options.id_column.is_none() && rows.options.meters() == 0;
        let time = rows.options.time_index();
        let keys = rows.options.keys();
        if rows.options.has_id_from_row() {
            reading::hash(line, object, rows)?;
        }
        let mut values = [const { Value::Missing }; WANTED_MAX];
        for (at, value) in values.iter_mut().enumerate().take(keys) {
            *value = key(line, at, object, rows)?;
            self.seen[at] |= !matches!(value, Value::Missing);
        }
        if rows.options.as_posted() {
            return posted::take(line, object, &values[..keys], rows);
        }
        // The messages are expensive to build, and the read-ahead pass discards them.
        let is_told = !matches!(rows.earlier, Earlier::Asked);
        for at in 0..keys {
            if !self.seen[at] && self.unseen[at].is_none() && is_told {
                let why = missing(rows.wanted[at], object, rows);
                // `--null` does not skip a row for a missing time.
                let needs_time =
                    time == Some(at) && !(0..at).any(|key| rows.is_null(key, &values[key]));
                if rows.options.nulls.is_empty() || needs_time {
                    return rows.invalid(line, &RowProblem::NoField(why));
                }
                self.unseen[at] = Some(FileReadError::Line(line, why));
            }
        }
        let more = self.more.find(object, rows);
        if is_told && let Some(problem) = self.more.check(line, object, rows) {
            return rows.invalid(line, &problem);
        }
        self.more.note_currency(object, rows);
        if rows.searches_left > 0 {
            let mut others = paths(object);
            others.retain(|(name, _)| !rows.is_wanted(name));
            let others = others
                .into_iter()
                .map(|(name, json)| (name, object::time(json)));
            rows.search_times(line, others)?;
        }
        if rows.reads_shown() {
            rows.note_shown(|name, role| find(object, name, role));
            rows.context
                .shown
                .amounts
                .extend(posted::shown_amounts(object));
        }
        rows.row(line, |at| {
            at.checked_sub(keys)
                .map_or_else(|| &values[at], |at| &more[at])
        })
    }

    /// Whether the file has no known plain row, so that CloudEvents and wrappers are recognised.
    fn lacks_plain_rows(&mut self, rows: &mut RowValidator<'_>) -> Result<bool, FileReadError> {
        if self.plain == Plain::NotAsked {
            self.plain = match rows.has_plain_rows()? {
                Some(true) => Plain::Some,
                Some(false) => Plain::None,
                None => Plain::NoneYet,
            };
        }
        Ok(self.plain != Plain::Some)
    }

    fn takes_cloud_event(
        &mut self,
        object: &ObjectMembers<'_>,
        rows: &mut RowValidator<'_>,
    ) -> Result<bool, FileReadError> {
        let may_be_plain = !self.is_inside
            && self.plain != Plain::None
            && find(object, "tenant", ColumnRole::Tenant)
                .filled()
                .is_some();
        Ok(
            cloud_event::is_allowed(rows.options)
                && !may_be_plain
                && self.lacks_plain_rows(rows)?,
        )
    }

    /// Whether the next object could be a wrapper around the rows.
    #[inline]
    pub(super) fn may_have_array(&self, rows: &RowValidator<'_>) -> bool {
        let is_open = match self.plain {
            Plain::NotAsked => !rows.has_items && !matches!(rows.earlier, Earlier::Asked),
            Plain::Some => false,
            Plain::None | Plain::NoneYet => true,
        };
        is_open && !self.has_own_row && !self.is_inside && rows.context.element.is_none()
    }

    fn array_of_rows<'j>(
        &self,
        object: &ObjectMembers<'j>,
        rows: &RowValidator<'_>,
    ) -> Option<&'j str> {
        let array = only_array(object)?;
        // An empty array, such as a tag list, must not hide a row that lacks its id. It is an empty
        // page of an export only as the sole member, or after other pages.
        let is_empty_page =
            array[1..].trim_start() == "]" && (object.len() == 1 || self.plain != Plain::NotAsked);
        let has_row = || {
            objects(array).any(|element| is_row(&element, rows) || cloud_event::is_one(&element))
        };
        (is_empty_page || has_row()).then_some(array)
    }

    /// Whether to read rows from the array of an oversized object. `around` is the object with its
    /// array emptied.
    pub(super) fn takes_array(
        &mut self,
        line: u64,
        around: &[u8],
        rows: &mut RowValidator<'_>,
    ) -> Result<bool, FileReadError> {
        let object = str::from_utf8(around)
            .ok()
            .and_then(|json| members(json).ok());
        let Some(object) = object.filter(|object| !cloud_event::is_one(object)) else {
            return Ok(false);
        };
        self.has_own_row |= is_own_row(&object, rows);
        if self.has_own_row || !self.lacks_plain_rows(rows)? {
            return Ok(false);
        }
        name_array(line, &object, rows).map(|()| true)
    }

    pub(super) fn finish(self, rows: &mut RowValidator<'_>) -> Result<(), FileReadError> {
        let mut fields = self.unseen.into_iter().zip(self.seen);
        fields
            .find_map(|(error, seen)| error.filter(|_| !seen))
            .map_or_else(|| self.more.finish(rows), Err)
    }
}

/// The id, the tenant or the time of a row, by its index among the wanted values.
#[inline]
fn key<'v, 'r: 'v>(
    line: u64,
    at: usize,
    object: &ObjectMembers<'v>,
    rows: &mut RowValidator<'r>,
) -> Result<Value<'v>, FileReadError> {
    let role = rows.options.role(at);
    let path = rows.path;
    if rows.context.is_cloud_event
        && let Some(value) = cloud_event::key(object, role, rows)
    {
        return Ok(value);
    }
    let whole = find(object, rows.wanted[at], role);
    let is_hash = at == 0 && rows.options.has_id_from_row();
    if !is_hash && !matches!(whole, Value::Missing) {
        return Ok(whole);
    }
    let parts = names_of(at, |_| false, rows).into_iter();
    let parts = parts.map(|name| match find(object, name, role) {
        Value::Missing => path.value(name),
        found => found,
    });
    rows.joined(line, at, parts.collect())
}

/// Whether an object is itself a row, possibly with null or empty values. A wrapper may have an id
/// too, but then lacks another wanted field altogether.
fn is_own_row(object: &ObjectMembers<'_>, rows: &RowValidator<'_>) -> bool {
    let values = |index: usize| {
        let field = |name: &str| field(object, name, rows.options.role(index));
        let names = names_of(index, |name| field(name).is_some(), rows);
        Vec::from_iter(names.into_iter().filter_map(field))
    };
    let is_lacking = |index: usize| {
        (values(index).iter()).any(|value| value.filled().is_none() || rows.is_null(index, value))
    };
    is_row(object, rows) || !values(0).is_empty() && (0..rows.options.keys()).any(is_lacking)
}

/// The value at `path`, if the object has it. `user.id` is null if `user` is null.
fn field<'j>(object: &ObjectMembers<'j>, path: &str, role: ColumnRole) -> Option<Value<'j>> {
    match find(object, path, role) {
        Value::Missing => {
            let outer = path.match_indices('.').map(|(at, _)| &path[..at]);
            let mut outer = outer.map(|path| find(object, path, ColumnRole::Id));
            outer.find(|value| matches!(value, Value::Null))
        }
        value => Some(value),
    }
}

/// Records that the rows are in this object's array. Warns at the second wrapper, because the
/// wrappers may be the real rows.
fn name_array(
    line: u64,
    object: &ObjectMembers<'_>,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    let array = object.iter().find(|(_, json)| json.starts_with('['));
    let name = array.map_or(&[][..], |(name, _)| &**name);
    if rows.detected.array.is_some() {
        return rows.warn(line, Warning::SeveralArrays, name);
    }
    rows.detected.array = Some(String::from_utf8_lossy(name).into_owned());
    rows.is_detected_untold = true;
    Ok(())
}
