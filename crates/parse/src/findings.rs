//! Findings: the errors and warnings of a body's items, counted by reason and tenant, for senders
//! that never read a response.
//!
//! Invariant: findings contain no item's id or values, and their size does not grow with the body.
//! An invalid item counts under the reason of its first error only.

use std::collections::BTreeMap;

use crate::ignored::{Sign, Suspect};

/// Maximum number of tenants that a finding counts separately.
const TENANTS_MAX: usize = 32;

/// Maximum number of characters of a field's name that are kept.
const FIELD_CHARS_MAX: usize = 64;
/// Maximum number of characters that are kept of the field paths that the sender put in the URL.
const PATHS_CHARS_MAX: usize = 1_024;

/// Why items are invalid or doubtful.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reason {
    /// Its name in metrics and responses, which never changes.
    pub name: &'static str,
    /// What it means, and what to do.
    pub advice: &'static str,
}

/// Declares groups of reasons: each reason as a constant, and each group as a list.
macro_rules! reasons {
    ($(#[$doc:meta] $group:ident { $($constant:ident $name:literal $advice:literal;)* })*) => {
        impl Reason {$(
            $(#[doc = $advice] pub const $constant: Self = Self { name: $name, advice: $advice };)*
            #[$doc]
            pub const $group: &[Self] = &[$(Self::$constant),*];
        )*}
    };
}

reasons! {
    /// Why an item is invalid.
    INVALID {
        ID "id" "The id is missing or not valid. If it has another name, add id_field= to the URL.";
        TENANT "tenant" "The tenant is missing, not valid, or not that of tenant= in the URL. If \
            it has another name, add tenant_field=.";
        ERASED "erased" "The tenant is erased. Stop sending its items, or see \
            headcount erase --reopen.";
        FORBIDDEN "forbidden" "The API key is not for the tenant of an item of the post.";
        TIME "time" "The time is missing, not readable, before 1980 or more than a day ahead. Send \
            RFC 3339 or a Unix time.";
        OFFSET "time-without-offset" "The time has no offset. Send one, or add tz= to the URL.";
        OTHER_TIME "other-time" "The item has no field time, but another field looks like its \
            time. Call that field time, or add time_field= to the URL.";
        TICKS "ticks" "The time looks like .NET's ticks. Send RFC 3339 or a Unix time.";
        VALUE "value" "Ids are counted, not summed. Leave the fields value and values out, or \
            post to /readings.";
        READING "reading" "The values, dimensions or revision of a reading are not valid, or it \
            has an unknown field. If they have other names, add values= to the URL.";
        CLOUD_EVENT "cloud-event" "A CloudEvent lacks specversion, type or source, or was not sent \
            as application/cloudevents+json.";
        NO_OBJECT "not-an-object" "A line or an element is not a JSON object.";
    }
    /// Why a valid item may not count as its sender expects.
    DOUBTFUL {
        IGNORED_TIME "ignored-time" "The field looks like a time, but is ignored. If it is the \
            item's time, call it time or add time_field= to the URL, at /events or /readings.";
        IGNORED_AMOUNT "ignored-amount" "The field looks like an amount, but is ignored: an id \
            counts 1. To sum it, post to /readings.";
        IGNORED_READING "ignored-reading" "The field belongs to a reading, but is ignored: an id \
            counts 1. To store values, dimensions and revisions, post to /readings.";
        MISSING_PATH "missing-path" "No reading of the post has this path of values= or \
            dimensions=. If it is mistyped, correct it, and post again with a greater revision.";
    }
}

impl Reason {
    /// The reason for an error in the item field or CloudEvent attribute `name`.
    pub(crate) fn of_field(name: &str) -> Self {
        match name {
            "id" => Self::ID,
            "tenant" | "subject" => Self::TENANT,
            "time" => Self::TIME,
            "value" => Self::VALUE,
            _ => Self::CLOUD_EVENT,
        }
    }
}

/// The items of a body that share a reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Finding {
    /// The index of the first such item.
    pub index: usize,
    /// The first item's ignored field. Its name is arbitrary data, so only the sender may see it.
    pub field: Option<String>,
    /// By tenant: the item count, and the ignored field if its name caused the warning.
    pub tenants: BTreeMap<String, (u64, Option<String>)>,
    /// The number of items without a valid tenant, or whose tenant is beyond the limit.
    pub others: u64,
}

impl Finding {
    /// The total number of items.
    pub fn items(&self) -> u64 {
        self.others + self.tenants.values().map(|(items, _)| items).sum::<u64>()
    }

    fn count(&mut self, tenant: Option<&str>, field: Option<&Suspect<'_>>) {
        let shown = || {
            field
                .filter(|suspect| suspect.sign > Sign::Value)
                .map(shortened)
        };
        let has_room = self.tenants.len() < TENANTS_MAX;
        match tenant.map(|name| (name, self.tenants.get_mut(name))) {
            Some((_, Some((items, _)))) => *items += 1,
            Some((name, None)) if has_room => {
                drop(self.tenants.insert(name.to_owned(), (1, shown())))
            }
            _ => self.others += 1,
        }
    }
}

fn shortened(field: &Suspect<'_>) -> String {
    field.name.chars().take(FIELD_CHARS_MAX).collect()
}

/// Findings, each under its reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ByReason(BTreeMap<Reason, Finding>);

impl ByReason {
    /// All findings, in the order of the names of their reasons.
    pub fn iter(&self) -> impl Iterator<Item = (Reason, &Finding)> {
        self.0.iter().map(|(reason, finding)| (*reason, finding))
    }

    /// Whether nothing was found.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn add(
        &mut self,
        reason: Reason,
        index: usize,
        tenant: Option<&str>,
        field: Option<&Suspect<'_>>,
    ) {
        let first = || Finding {
            index,
            field: field.map(|suspect| {
                if reason == Reason::MISSING_PATH {
                    suspect.name.chars().take(PATHS_CHARS_MAX).collect()
                } else {
                    shortened(suspect)
                }
            }),
            ..Finding::default()
        };
        self.0
            .entry(reason)
            .or_insert_with(first)
            .count(tenant, field);
    }
}

/// What was found in a body, whether it is accepted or not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// The number of valid items.
    pub valid: usize,
    /// The invalid items.
    pub invalid: ByReason,
    /// The valid items that may not count as their sender expects.
    pub doubtful: ByReason,
}

impl Findings {
    /// One warning for each reason in `doubtful`.
    pub fn warnings(&self) -> Vec<String> {
        let sentence = |(reason, finding): (Reason, &Finding)| {
            let field = finding.field.as_deref().unwrap_or("time");
            let index = finding.index;
            let advice = reason.advice;
            match finding.items() {
                1 => format!("{field}, in the item at index {index}: {advice}"),
                items => format!("{field}, in {items} items from index {index} on: {advice}"),
            }
        };
        self.doubtful.iter().map(sentence).collect()
    }
}
