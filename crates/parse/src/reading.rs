//! Parses readings: events with amounts, dimensions and a revision.
//!
//! Invariant: an amount is parsed from its source text, not through a float. Unless the URL names
//! fields, an unknown field is an error: it may be a typo for a field that should have counted.

pub(crate) mod embedded;
mod members;

use std::borrow::Cow;
use std::ops::Range;

use serde::de::MapAccess;
use serde_json::value::RawValue;

use self::members::{MembersReader, NamedMembers, present};
use crate::clock::Clock;
use crate::cloud_event::{Attributes, CloudEventParser};
use crate::collector::ElementParser;
use crate::event::OTHER_TYPE;
use crate::faults::{Faults, ItemLocation, MISSING, shortened};
use crate::ignored::{Ignored, Sign, Suspect, is_reading_field};
use crate::item::checked_id;
use crate::json::{Field, WrittenField, field_of_json, next_name};
use crate::named::{checked_tenant, tenant_of};
use crate::path::{PathSearch, look_all};
use crate::plain::{PlainField, PlainScanner};
use crate::posted::posted_readings;
use crate::zoned::without_zone;
use crate::{FieldNames, Items, Mapping, Reason};
use headcount_calendar::parse_time_us;
use headcount_model::{
    CheckedTenant, DIMENSIONS_MAX, Decimal, GroupedItems, REVISION_MAX, ReadingBatchBuilder,
    ReadingError, VALUES_MAX, VersionDraft, normalize_marks,
};

/// The greatest [weight](ReadingBatchBuilder::weight) of the readings of a body.
const WEIGHT_MAX: usize = 48 << 20;

const UNKNOWN: &str = "is not a field of a reading, which has tenant, id, time, values, dimensions \
                       and revision. To take other JSON as it is, add values= to the URL";

const FIELDS: [&str; 6] = ["tenant", "id", "time", "values", "dimensions", "revision"];

const OTHER_CASE: &str = "is not a field of a reading: write its name in lower case";

const NO_REVISION: &str = "must be a whole number from 0 to 2^63 - 1, or a time like \
                           2025-05-01T12:00:00Z; one without an offset needs tz= in the URL";

/// How the readings of a body are read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadingRules<'r> {
    /// The paths of id, tenant and time. CloudEvents use their attributes instead.
    pub(crate) names: &'r FieldNames,
    /// The paths of values, dimensions and revision.
    pub(crate) mapping: &'r Mapping,
    /// The present Unix time, in milliseconds.
    pub(crate) now_ms: u64,
}

/// Parses and collects readings.
pub(crate) struct ReadingParser<'r> {
    rules: ReadingRules<'r>,
    /// Checks the attributes, if the elements are CloudEvents.
    cloud_events: Option<CloudEventParser>,
    /// Whether all fields are in their usual places.
    is_usual: bool,
    /// The valid readings.
    kept: ReadingBatchBuilder,
    /// The index of each kept reading.
    places: Vec<usize>,
    /// For each path of the mapping, whether a kept reading has it, even as a null.
    is_found: Vec<bool>,
}

#[derive(Default)]
pub(crate) struct ReadingFields<'a> {
    id: Field<'a>,
    tenant: Field<'a>,
    time: WrittenField<'a>,
    revision: WrittenField<'a>,
    values: WrittenField<'a>,
    dimensions: WrittenField<'a>,
    scanned: Scanned<'a>,
    /// The JSON at each path of the mapping: the values, then the dimensions.
    mapped: Vec<WrittenField<'a>>,
    attributes: Option<Box<Attributes<'a>>>,
    has_specversion: bool,
    /// The first unknown field.
    unknown: Option<Cow<'a, str>>,
    /// A field that would be read as `dimensions` or `revision`, if its name were in lower case.
    other_case: Option<Cow<'a, str>>,
    ignored: Ignored<'a>,
}

/// The members of `values` and `dimensions`, if the fast scanner has passed them already.
#[derive(Default)]
struct Scanned<'a> {
    members: Vec<PlainField<'a>>,
    values: Range<usize>,
    dimensions: Range<usize>,
}

impl<'r> ReadingParser<'r> {
    pub(crate) fn new(rules: ReadingRules<'r>, are_cloud_events: bool) -> Self {
        Self {
            rules,
            cloud_events: are_cloud_events.then(|| CloudEventParser::new(rules.clock().now)),
            is_usual: rules.is_strict() && !are_cloud_events,
            kept: ReadingBatchBuilder::default(),
            places: Vec::new(),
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
        let names = self.rules.names;
        let clock = self.rules.clock();
        let (tenant, id, time) = match (&mut self.cloud_events, &fields.attributes) {
            (Some(parser), Some(event)) => {
                let (tenant, _) = parser.check(event, place, faults)?;
                let time = present(fields.time).map_or(WrittenField::Missing, |_| fields.time);
                (Some(tenant), Some(parser.id().to_owned().into()), time)
            }
            _ if fields.has_specversion && names.id_field.is_none() => {
                faults.of_field(place, "specversion", &OTHER_TYPE);
                return None;
            }
            _ => {
                let id = checked_id(&fields.id, place, faults).map(Cow::from);
                (
                    checked_tenant(names, &fields.tenant, place, faults),
                    id,
                    fields.time,
                )
            }
        };
        let time_ms = match time {
            WrittenField::Missing if names.time_field.is_some() => {
                faults.of_field(place, "time", &MISSING);
                None
            }
            _ => clock.milliseconds(time, place, faults),
        };
        let found = (tenant?, id?, time_ms?);
        (faults.is_as_meant(place, found.0, clock.when(time), &fields.ignored)).then_some(found)
    }
}

impl ReadingRules<'_> {
    fn clock(&self) -> Clock<'_> {
        Clock {
            now: (self.now_ms / 1_000).cast_signed(),
            zone: self.names.zone.as_ref(),
        }
    }

    /// Whether the URL names no field.
    fn is_strict(&self) -> bool {
        let FieldNames {
            id_field,
            tenant_field,
            time_field,
            ..
        } = self.names;
        id_field.is_none()
            && tenant_field.is_none()
            && time_field.is_none()
            && *self.mapping == Mapping::default()
    }

    fn revision(
        &self,
        revision: WrittenField<'_>,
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
                let zone = self.names.zone.as_ref();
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

    /// Passes an element's version (revision, time, values and dimensions) to `keep`, if it is
    /// valid.
    #[inline]
    fn version<T>(
        &self,
        fields: &ReadingFields<'_>,
        time_ms: Option<u64>,
        (place, faults): (ItemLocation, &mut Faults<'_>),
        keep: impl FnOnce(&VersionDraft<'_, Cow<'_, str>>) -> T,
    ) -> Option<T> {
        let values = &self.mapping.values;
        let mut amounts = NamedMembers::new();
        let mut texts = NamedMembers::new();
        let mut reader = MembersReader {
            place,
            faults,
            is_valid: true,
        };
        reader.read_all(self.mapping, fields, &mut amounts, &mut texts);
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
        let are_zeros = || amounts.iter().all(|(_, amount)| *amount == Decimal::ZERO);
        normalize_marks(revision, are_zeros, &mut texts);
        let rank = (revision, time_ms.unwrap_or(self.now_ms));
        let error = &match VersionDraft::new(rank, &mut amounts, &mut texts) {
            Ok(version) => return Some(keep(&version)),
            Err(error) => error,
        };
        match error {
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
        }
        None
    }
}

impl ElementParser for ReadingParser<'_> {
    type Fields<'a> = ReadingFields<'a>;

    const EXPECTED: &'static str = "an object";

    fn read<'de, A: MapAccess<'de>, const UNPAIRED: bool>(
        &self,
        mut object: A,
    ) -> Result<ReadingFields<'de>, A::Error> {
        let ReadingRules { names, mapping, .. } = self.rules;
        let revision = mapping.revision_field.as_deref().unwrap_or("revision");
        let usual = [
            names.path("id"),
            names.path("tenant"),
            revision,
            "values",
            "dimensions",
        ];
        let mut usual = usual.map(|path| PathSearch::new(path, None));
        let mut time = PathSearch::new(names.path("time"), Some(self.rules.clock()));
        let mut mapped =
            Vec::from_iter(mapping.paths().map(|(_, path)| PathSearch::new(path, None)));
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
            if look_all(searches, &name, json.get()) {
                continue;
            }
            if names.time_field.is_none() && time.found == WrittenField::Missing {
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

    #[inline]
    fn read_plain<'a>(&self, scanner: &mut PlainScanner<'a>) -> Option<ReadingFields<'a>> {
        self.is_usual.then_some(())?;
        let mut fields = ReadingFields::default();
        let mut id = WrittenField::Missing;
        let mut tenant = WrittenField::Missing;
        let scanned = &mut fields.scanned;
        scanned.members.reserve_exact(VALUES_MAX + DIMENSIONS_MAX);
        scanner.nested_object(&mut scanned.members, |name, json, members| {
            let field = match name {
                "id" => &mut id,
                "tenant" => &mut tenant,
                "time" => &mut fields.time,
                "revision" => &mut fields.revision,
                "values" => {
                    scanned.values = members;
                    &mut fields.values
                }
                "dimensions" => {
                    scanned.dimensions = members;
                    &mut fields.dimensions
                }
                _ => return None,
            };
            let is_first = matches!(
                std::mem::replace(field, WrittenField::Once(json)),
                WrittenField::Missing
            );
            // Leave a duplicate or a wrong type to the general parser, which reports the error.
            let is_object = matches!(name, "values" | "dimensions");
            (is_first && is_object == json.starts_with('{')).then_some(())
        })?;
        for (field, written) in [(&mut fields.id, id), (&mut fields.tenant, tenant)] {
            if let WrittenField::Once(json) = written {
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
        let was_refused = faults.refuse_all();
        let kept = &mut self.kept;
        let added = (self.rules).version(fields, time_ms, (place, faults), |version| {
            (!was_refused).then(|| kept.add(tenant, &id, version))
        });
        if added.flatten().is_some() {
            self.places.push(place.index);
            for (is_found, field) in self.is_found.iter_mut().zip(&fields.mapped) {
                *is_found |= !matches!(field, WrittenField::Missing);
            }
        }
    }

    fn tenant<'f>(&'f self, fields: &'f ReadingFields<'_>) -> Option<&'f str> {
        match (&self.cloud_events, &fields.attributes) {
            (Some(parser), Some(event)) => parser.tenant(event),
            _ => tenant_of(self.rules.names, &fields.tenant),
        }
    }

    fn required(&self) -> Vec<&str> {
        if let Some(parser) = &self.cloud_events {
            return parser.required();
        }
        let mut paths = self.rules.names.required();
        paths.extend(self.rules.mapping.values.is_empty().then_some("values"));
        paths
    }

    fn is_full(&self) -> bool {
        self.kept.weight() > WEIGHT_MAX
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
        for (tenant, index) in self.kept.tenants().zip(&self.places) {
            let place = ItemLocation::alone(*index);
            faults.warn(Reason::MISSING_PATH, place, tenant, Some(&paths));
        }
    }

    fn clear(&mut self) {
        (self.kept, self.places) = Default::default();
        self.is_found.fill(false);
    }

    fn into_items(self) -> Items {
        let readings = self.kept.finish();
        Items {
            readings: posted_readings(&readings, &self.places),
            ..GroupedItems::from(readings).into()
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
