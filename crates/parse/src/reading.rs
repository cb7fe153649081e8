//! Parses readings: events with amounts, dimensions and a revision.
//!
//! Invariant: an amount is parsed from its source text, not through a float. Unless the URL names
//! fields, an unknown field is an error: it may be a typo for a field that should have counted.

pub(crate) mod embedded;

use std::borrow::Cow;

use serde::de::MapAccess;
use serde_json::value::RawValue;
use smallvec::SmallVec;

use crate::cloud_event::{Attributes, CloudEventShape};
use crate::collector::Shape;
use crate::event::{Clock, OTHER_TYPE};
use crate::faults::{Faults, ItemLocation, MISSING, REPEATED, UNPAIRED, shortened};
use crate::ignored::{Ignored, Sign, Suspect, is_reading_field};
use crate::item::checked_id;
use crate::json::{Field, Written, each_member, field_of_json, next_name};
use crate::named::{checked_tenant, tenant_of};
use crate::path::Search;
use crate::plain::Scanner;
use crate::posted::{PostedReading, find_rivals};
use crate::zoned::without_zone;
use crate::{Items, Layout, Reason};
use headcount_calendar::parse_time_us;
use headcount_model::{
    CheckedTenant, DIMENSIONS_MAX, Decimal, GroupName, GroupedItems, ItemHash, REVISION_MAX,
    ReadingError, TenantItems, VALUES_MAX, Version, check_dimension, check_meter_name,
};

/// The greatest [weight](TenantItems::readings_weight) of the readings of a body.
const WEIGHT_MAX: usize = 48 << 20;

const UNKNOWN: &str = "is not a field of a reading, which has tenant, id, time, values, dimensions \
                       and revision. To take other JSON as it is, add values= to the URL";

const FIELDS: [&str; 6] = ["tenant", "id", "time", "values", "dimensions", "revision"];

const OTHER_CASE: &str = "is not a field of a reading: write its name in lower case";

const NO_REVISION: &str = "must be a whole number from 0 to 2^63 - 1, or a time like \
                           2025-05-01T12:00:00Z; one without an offset needs tz= in the URL";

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
    fn reads_usual(&self, name: &str) -> bool {
        (self.dimensions.is_none() && name.eq_ignore_ascii_case("dimensions"))
            || (self.revision_field.is_none() && name.eq_ignore_ascii_case("revision"))
    }
}

/// How the readings of a body are read.
#[derive(Debug, Clone, Copy)]
pub struct ReadingRules<'r> {
    /// The paths of id, tenant and time. CloudEvents use their attributes instead.
    pub layout: &'r Layout,
    /// The paths of values, dimensions and revision.
    pub mapping: &'r Mapping,
    /// The present Unix time, in milliseconds.
    pub now_ms: u64,
}

/// Parses and collects readings.
pub(crate) struct ReadingShape<'r> {
    rules: ReadingRules<'r>,
    /// Checks the attributes, if the elements are CloudEvents.
    cloud_events: Option<CloudEventShape>,
    /// Whether all fields are in their usual places.
    is_usual: bool,
    /// The valid readings. Their ids are hashed in one batch at the end.
    kept: Vec<TenantItems>,
    /// The index of each kept reading, and whether its revision is above 0.
    places: Vec<(usize, bool)>,
    weight: usize,
    /// For each path of the mapping, whether a kept reading has it, even as a null.
    is_found: Vec<bool>,
}

#[derive(Default)]
pub(crate) struct ReadingFields<'a> {
    id: Field<'a>,
    tenant: Field<'a>,
    time: Written<'a>,
    revision: Written<'a>,
    values: Written<'a>,
    dimensions: Written<'a>,
    /// The JSON at each path of the mapping: the values, then the dimensions.
    mapped: Vec<Written<'a>>,
    attributes: Option<Box<Attributes<'a>>>,
    has_specversion: bool,
    /// The first unknown field.
    unknown: Option<Cow<'a, str>>,
    /// A field that would be read as `dimensions` or `revision`, if its name were in lower case.
    other_case: Option<Cow<'a, str>>,
    ignored: Ignored<'a>,
}

/// Values or dimensions with their names.
type Named<'a, T> = SmallVec<[(Cow<'a, str>, T); DIMENSIONS_MAX]>;

impl<'r> ReadingShape<'r> {
    pub(crate) fn new(rules: ReadingRules<'r>, are_cloud_events: bool) -> Self {
        Self {
            rules,
            cloud_events: are_cloud_events.then(|| CloudEventShape::new(rules.clock().now)),
            is_usual: rules.is_strict() && !are_cloud_events,
            kept: Vec::new(),
            places: Vec::new(),
            weight: 0,
            is_found: vec![false; rules.mapping.paths().count()],
        }
    }

    /// The tenant and the id of an element, and its time if it has one.
    fn identify<'f>(
        &mut self,
        fields: &'f ReadingFields<'_>,
        place: ItemLocation,
        faults: &mut Faults<'_>,
    ) -> Option<(CheckedTenant<'f>, Cow<'f, str>, Option<u64>)>
    where
        'r: 'f,
    {
        let (layout, clock) = (self.rules.layout, self.rules.clock());
        let (tenant, id, time) = match (&mut self.cloud_events, &fields.attributes) {
            (Some(shape), Some(event)) => {
                let (tenant, _) = shape.check(event, place, faults)?;
                let time = present(fields.time).map_or(Written::Missing, |_| fields.time);
                (Some(tenant), Some(shape.id().to_owned().into()), time)
            }
            _ if fields.has_specversion && layout.id_field.is_none() => {
                faults.of_field(place, "specversion", &OTHER_TYPE);
                return None;
            }
            _ => {
                let id = checked_id(&fields.id, place, faults).map(Cow::from);
                (
                    checked_tenant(layout, &fields.tenant, place, faults),
                    id,
                    fields.time,
                )
            }
        };
        let time_ms = match time {
            Written::Missing if layout.time_field.is_some() => {
                faults.of_field(place, "time", &MISSING);
                None
            }
            Written::Missing => Some(None),
            _ => clock.milliseconds(time, place, faults).map(Some),
        };
        let found = (tenant?, id?, time_ms?);
        (faults.is_as_meant(place, found.0, clock.when(time), &fields.ignored)).then_some(found)
    }
}

impl ReadingRules<'_> {
    fn clock(&self) -> Clock<'_> {
        Clock {
            now: (self.now_ms / 1_000).cast_signed(),
            zone: self.layout.zone.as_ref(),
        }
    }

    /// Whether the URL names no field.
    fn is_strict(&self) -> bool {
        let Layout {
            id_field,
            tenant_field,
            time_field,
            ..
        } = self.layout;
        id_field.is_none()
            && tenant_field.is_none()
            && time_field.is_none()
            && *self.mapping == Mapping::default()
    }

    fn revision(
        &self,
        revision: Written<'_>,
        place: ItemLocation,
        faults: &mut Faults<'_>,
    ) -> Option<u64> {
        let named = self.mapping.revision_field.as_deref();
        let found = match present(revision) {
            None if named.is_none() => Ok(0),
            None => Err(MISSING),
            Some(json) => json.and_then(|json| {
                let field = field_of_json(json);
                let digits = field
                    .text()
                    .filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
                let number = digits
                    .and_then(|digits| digits.parse().ok())
                    .filter(|revision| *revision <= REVISION_MAX);
                let zone = self.layout.zone.as_ref();
                let time = || parse_time_us(without_zone(field.text()?).ok()?, zone).ok();
                match named {
                    None => number.ok_or("must be a whole number from 0 to 2^63 - 1"),
                    Some(_) => number.or_else(time).ok_or(NO_REVISION),
                }
            }),
        };
        found
            .map_err(|why| faults.of_reading(place, &[named.unwrap_or("revision")], &why))
            .ok()
    }

    /// Builds an element's version (revision, time, values and dimensions), if it is valid.
    fn version(
        &self,
        fields: &ReadingFields<'_>,
        time_ms: Option<u64>,
        place: ItemLocation,
        faults: &mut Faults<'_>,
    ) -> Option<Version> {
        let Mapping {
            values, dimensions, ..
        } = self.mapping;
        let (of_values, of_dimensions) = fields.mapped.split_at(values.len());
        let mut reader = Members {
            place,
            faults,
            is_valid: true,
        };
        let mut amounts = if values.is_empty() {
            reader.of_object("values", fields.values, VALUES_MAX, amount)
        } else {
            reader.of_paths(values, of_values, amount)
        };
        let is_object = !matches!(fields.dimensions, Written::Once(json) if !json.starts_with('{'));
        let mut texts = match dimensions {
            Some(paths) => reader.of_paths(paths, of_dimensions, dimension),
            // In arbitrary JSON, the name may stand for a size, as in `"dimensions":1536`.
            None if !values.is_empty() && !is_object => Named::new(),
            None => reader.of_object("dimensions", fields.dimensions, DIMENSIONS_MAX, dimension),
        };
        let is_valid = reader.is_valid;
        let revision = self
            .revision(fields.revision, place, faults)
            .filter(|_| is_valid)?;
        if revision > 0 && time_ms.is_none() {
            let why = "is missing: a revision above 0 needs the time of what it corrects, or it \
                       would move the amount into the present";
            faults.of_field(place, "time", &why);
            return None;
        }
        let version = Version::new(
            (revision, time_ms.unwrap_or(self.now_ms)),
            &mut amounts,
            &mut texts,
        );
        let refuse = |error: &ReadingError| match error {
            ReadingError::Values if !values.is_empty() => {
                faults.of_reading(
                    place,
                    &[&values[0].1],
                    &"is missing, as are all other values",
                );
            }
            ReadingError::Dimensions => faults.of_reading(place, &["dimensions"], error),
            ReadingError::Repeated if amounts.is_sorted_by(|one, next| one.0 < next.0) => {
                faults.of_reading(place, &["dimensions"], error);
            }
            _ => faults.of_reading(place, &["values"], error),
        };
        version.inspect_err(refuse).ok()
    }
}

/// The JSON of a field, unless it is absent or null.
fn present(field: Written<'_>) -> Option<Result<&str, &'static str>> {
    match field {
        Written::Missing | Written::Once("null") => None,
        Written::Once(json) => Some(Ok(json)),
        Written::Repeated => Some(Err(REPEATED)),
    }
}

/// Parses non-null JSON. `Ok(None)` if the value counts as absent; `Err` says why it is invalid.
type Read<'a, T> = fn(&'a str) -> Result<Option<T>, String>;

fn amount(json: &str) -> Result<Option<Decimal>, String> {
    let read = match (json.as_bytes().first(), field_of_json(json)) {
        (_, Field::Other(found)) => return Err(format!("must be a number, not {found}")),
        (Some(b'"'), text) => Decimal::value(text.text().unwrap_or_default()),
        _ => Decimal::value(json),
    };
    read.map(Some).map_err(|error| error.to_string())
}

fn dimension(json: &str) -> Result<Option<Cow<'_, str>>, String> {
    const MUST: &str = "must be a string, an integer or a boolean, not";
    let text = match field_of_json(json) {
        Field::Text(text) => text,
        _ if matches!(json, "true" | "false") => json.into(),
        Field::Unpaired => return Err(UNPAIRED.to_owned()),
        Field::Other(found) => return Err(format!("{MUST} {found}")),
        _ => return Err(format!("{MUST} a number with a fraction or an exponent")),
    };
    check_dimension(&text).map_err(|error| error.to_string())?;
    Ok(Some(text).filter(|text| !text.is_empty()))
}

/// Reads values or dimensions, and adds their errors.
struct Members<'m, 'f> {
    place: ItemLocation,
    faults: &'m mut Faults<'f>,
    is_valid: bool,
}

impl Members<'_, '_> {
    fn refuse(&mut self, path: &[&str], why: &str) {
        self.is_valid = false;
        self.faults.of_reading(self.place, path, &why);
    }

    /// Reads the members of an object, at most `most + 1` so that an excess shows. Only the first
    /// error is added.
    fn of_object<'a, T>(
        &mut self,
        field: &str,
        object: Written<'a>,
        most: usize,
        read: Read<'a, T>,
    ) -> Named<'a, T> {
        let (mut all, mut has_failed) = (Named::new(), false);
        match present(object) {
            None => {}
            Some(Err(why)) => self.refuse(&[field], why),
            Some(Ok(json)) if is_empty_array(json) => {}
            Some(Ok(json)) if !json.starts_with('{') => {
                self.refuse(&[field], r#"must be an object, like {"name":1}"#);
            }
            Some(Ok(json)) => each_member(json, |name, json| {
                if json == "null" || has_failed || all.len() > most {
                    return;
                }
                let named = check_meter_name(&name).map_err(|error| error.to_string());
                match named.and_then(|()| read(json)) {
                    Ok(found) => all.extend(found.map(|parsed| (name, parsed))),
                    Err(why) => {
                        has_failed = true;
                        self.refuse(&[field, shortened(&name)], &why);
                    }
                }
            }),
        }
        all
    }

    fn of_paths<'a, T>(
        &mut self,
        paths: &'a [(String, String)],
        found: &[Written<'a>],
        read: Read<'a, T>,
    ) -> Named<'a, T> {
        let mut all = Named::new();
        for ((name, path), json) in paths.iter().zip(found) {
            match present(*json).map_or(Ok(None), |json| read(json?)) {
                Ok(found) => all.extend(found.map(|parsed| (name.into(), parsed))),
                Err(why) => self.refuse(&Vec::from_iter(path.split('.')), &why),
            }
        }
        all
    }
}

/// PHP and Lua write an empty map as `[]`.
fn is_empty_array(json: &str) -> bool {
    (json.strip_prefix('[')).is_some_and(|rest| rest.trim_ascii_start() == "]")
}

impl Shape for ReadingShape<'_> {
    type Fields<'a> = ReadingFields<'a>;

    const EXPECTED: &'static str = "an object";

    fn read<'de, A: MapAccess<'de>, const UNPAIRED: bool>(
        &self,
        mut object: A,
    ) -> Result<ReadingFields<'de>, A::Error> {
        let ReadingRules {
            layout, mapping, ..
        } = self.rules;
        let revision = mapping.revision_field.as_deref().unwrap_or("revision");
        let usual = [
            layout.path("id"),
            layout.path("tenant"),
            revision,
            "values",
            "dimensions",
        ];
        let mut usual = usual.map(|path| Search::new(path, None));
        let mut time = Search::new(layout.path("time"), Some(self.rules.clock()));
        let mut mapped = Vec::from_iter(mapping.paths().map(|(_, path)| Search::new(path, None)));
        let mut fields = ReadingFields {
            attributes: self.cloud_events.as_ref().map(|_| Box::default()),
            ..ReadingFields::default()
        };
        while let Some(name) = next_name::<A, UNPAIRED>(&mut object)? {
            let json = object.next_value::<&RawValue>()?;
            fields
                .attributes
                .iter_mut()
                .for_each(|attributes| attributes.note(&name, json));
            fields.has_specversion |= name == "specversion";
            let searches = usual.iter_mut().chain([&mut time]).chain(&mut mapped);
            let look =
                |is_known, search: &mut Search<'_, 'de>| search.look(&name, json.get()) | is_known;
            if searches.fold(false, look) {
                continue;
            }
            if layout.time_field.is_none() && time.found == Written::Missing {
                fields.ignored.note_time(name.clone(), json.get());
            }
            if mapping.reads_usual(&name) && is_reading_field(&name, json.get()) {
                fields.other_case = Some(name.clone());
            }
            fields.unknown.get_or_insert(name);
        }
        let [id, tenant, revision, values, dimensions] = usual;
        Ok(ReadingFields {
            id: id.field(),
            tenant: tenant.field(),
            time: time.found,
            revision: revision.found,
            values: values.found,
            dimensions: dimensions.found,
            mapped: mapped.into_iter().map(|search| search.found).collect(),
            ..fields
        })
    }

    fn read_plain<'a>(&self, scanner: &mut Scanner<'a>) -> Option<ReadingFields<'a>> {
        self.is_usual.then_some(())?;
        let (mut fields, mut id, mut tenant) =
            (ReadingFields::default(), Written::Missing, Written::Missing);
        scanner.nested_object(|name, json| {
            let field = match name {
                "id" => &mut id,
                "tenant" => &mut tenant,
                "time" => &mut fields.time,
                "revision" => &mut fields.revision,
                "values" => &mut fields.values,
                "dimensions" => &mut fields.dimensions,
                _ => return None,
            };
            let is_first = matches!(
                std::mem::replace(field, Written::Once(json)),
                Written::Missing
            );
            // Leave a duplicate or a wrong type to the general parser, which reports the error.
            let is_object = matches!(name, "values" | "dimensions");
            (is_first && is_object == json.starts_with('{')).then_some(())
        })?;
        for (field, written) in [(&mut fields.id, id), (&mut fields.tenant, tenant)] {
            if let Written::Once(json) = written {
                *field = field_of_json(json);
            }
        }
        Some(fields)
    }

    fn take(&mut self, fields: &ReadingFields<'_>, place: ItemLocation, faults: &mut Faults<'_>) {
        let Some((tenant, id, time_ms)) = self.identify(fields, place, faults) else {
            return;
        };
        let unknown = fields.unknown.as_ref().filter(|_| self.rules.is_strict());
        if let Some(name) = unknown.or(fields.other_case.as_ref()) {
            let is_other_case = FIELDS.iter().any(|field| field.eq_ignore_ascii_case(name));
            let why = if is_other_case { OTHER_CASE } else { UNKNOWN };
            return faults.of_reading(place, &[shortened(name)], &why);
        }
        let version = self.rules.version(fields, time_ms, place, faults);
        if let Some(version) = version.filter(|_| !faults.refuse_all()) {
            let reading = TenantItems {
                tenant: GroupName::of_reading(tenant, &version, Some(&id)),
                hashes: [ItemHash([0; _])].into(),
            };
            self.weight += reading.readings_weight();
            let is_revised = fields.revision != Written::Missing && version.parts().revision > 0;
            self.places.push((place.index, is_revised));
            self.kept.push(reading);
            for (is_found, field) in self.is_found.iter_mut().zip(&fields.mapped) {
                *is_found |= !matches!(field, Written::Missing);
            }
        }
    }

    fn tenant<'f>(&'f self, fields: &'f ReadingFields<'_>) -> Option<&'f str> {
        match (&self.cloud_events, &fields.attributes) {
            (Some(shape), Some(event)) => shape.tenant(event),
            _ => tenant_of(self.rules.layout, &fields.tenant),
        }
    }

    fn required(&self) -> Vec<&str> {
        if let Some(shape) = &self.cloud_events {
            return shape.required();
        }
        let mut paths = self.rules.layout.required();
        paths.extend(self.rules.mapping.values.is_empty().then_some("values"));
        paths
    }

    fn is_full(&self) -> bool {
        self.weight > WEIGHT_MAX
    }

    fn end(&self, faults: &mut Faults<'_>) {
        let mapping = self.rules.mapping;
        let paths = mapping.paths().zip(&self.is_found);
        let missing = Vec::from_iter(
            paths
                .filter(|&(_, is_found)| !is_found)
                .map(|((_, path), _)| path.as_str()),
        );
        if missing.is_empty() {
            return;
        }
        let paths = Suspect {
            name: missing.join(", ").into(),
            sign: Sign::Name,
        };
        for (reading, (index, _)) in self.kept.iter().zip(&self.places) {
            let (place, tenant) = (ItemLocation::alone(*index), reading.tenant.tenant());
            faults.warn(Reason::MISSING_PATH, place, tenant, Some(&paths));
        }
    }

    fn clear(&mut self) {
        (self.kept, self.places, self.weight) = (Vec::new(), Vec::new(), 0);
        self.is_found.fill(false);
    }

    fn into_items(mut self) -> Items {
        let ids = self.kept.iter().map(|reading| reading.tenant.reading_id());
        let hashes = ItemHash::of_ids(ids.map(Option::unwrap_or_default));
        let mut readings = Vec::with_capacity(self.kept.len());
        for ((reading, hash), (index, _)) in self.kept.iter_mut().zip(hashes).zip(&self.places) {
            reading.hashes[0] = hash;
            readings.push(PostedReading {
                index: *index,
                group: reading.tenant.clone(),
                hash,
                rival: None,
            });
        }
        let revised = (readings.iter_mut().zip(&self.places)).filter(|(_, (_, revised))| *revised);
        find_rivals(revised.map(|(reading, _)| reading).collect());
        Items {
            readings,
            ..GroupedItems::from(self.kept).into()
        }
    }
}

impl Faults<'_> {
    /// Adds the error of a field that only readings have.
    #[cold]
    fn of_reading(&mut self, place: ItemLocation, path: &[&str], why: &dyn std::fmt::Display) {
        self.because(Reason::READING);
        self.of_path(place, path, why);
    }
}
