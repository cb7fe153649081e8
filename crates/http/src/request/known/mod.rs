//! Declares each query parameter of the public API, and the parameters that each route takes.
//!
//! Invariant: a route's OpenAPI description, its check for unknown parameters and its parser all
//! take names and bounds from here.

mod param;

use serde_json::json;
use utoipa::openapi::path::{Parameter, ParameterIn};
use utoipa::openapi::{Array, Ref, RefOr, Schema};
use utoipa::{IntoParams, PartialSchema, ToSchema};

pub(crate) use self::param::Param;
use self::param::{choice, text};
use super::text_schemas::{IdText, NameText, TenantText, TokenText};
use headcount_calendar::BucketStep;
use headcount_model::{
    Aggregate, BUCKETS_MAX, ENTRIES_MAX, METER_GROUPS_MAX, TENANT_CHARS_MAX, UsageMeasure,
};
use headcount_parse::PATH_CHARS_MAX;

/// The maximum of `timeout_ms`.
pub(crate) const TIMEOUT_MS_MAX: u64 = 30_000;
/// The maximum number of tokens in a request.
pub(crate) const TOKENS_MAX: usize = 128;
/// Maximum number of tenants in a page of `GET /tenants`. A counter scans all tenants of its
/// memtables for each page, so an export needs large ones.
const PAGE_TENANTS_MAX: usize = 10_000;

/// Defines a constant for each parameter, with its doc comment as its description.
macro_rules! parameters {
    ($($(#[doc = $line:literal])+ $name:ident = $param:expr;)+) => {
        #[allow(non_camel_case_types, clippy::upper_case_acronyms, reason = "names of constants")]
        enum Position { $($name),+ }
        $(
            pub(crate) const $name: &Param =
                &$param.listed(Position::$name as usize, &[$($line),+]);
        )+
    };
}

// An error lists the known parameters in this order. A parameter that means something else on
// another route has a second entry, which takes its name from the first. A description keeps the
// line breaks of its comment; `#[doc = "…"]` writes a long one without any.
parameters! {
    /// The fields that hold the values: up to 16 comma-separated `[METER=]PATH` entries. `METER`
    /// defaults to the last segment of the path. A missing field yields no value, and unlisted
    /// fields are ignored.
    VALUES = Param::new("values", || text().min_length(Some(1)).into());
    /// The fields that hold the dimensions: up to 8 comma-separated `[NAME=]PATH` entries, as in
    /// `values`. Without this parameter, an object `dimensions` is read. If it is empty, the
    /// readings have no dimensions.
    DIMENSIONS = Param::new("dimensions", String::schema);
    /// The field that has the revision, instead of `revision`: a whole number, or a time, which
    /// stands for its Unix microseconds. A reading without it is invalid.
    REVISION_FIELD = Param::new("revision_field", String::schema).within(1, PATH_CHARS_MAX);
    /// The field that has the time, instead of `time`. An event without it is invalid.
    TIME_FIELD = Param::new("time_field", String::schema).within(1, PATH_CHARS_MAX);
    /// The IANA zone of times without an offset, which are otherwise invalid.
    POST_TZ = Param::new(TZ.name, String::schema);
    #[doc = "If `true`, the valid items of the body are accepted, and `errors` in the response \
        lists all other items. A line of NDJSON that is not JSON is one of those. A JSON document \
        with a syntax error is rejected as a whole. A tenant that the API key is not for gets 403, \
        unless the URL names a field and no `tenant`: then only its items are left out."]
    PARTIAL = Param::new("partial", bool::schema);
    #[doc = "If `true`, the valid events of the body are accepted, and `errors` in the response \
        lists all others, as for `POST /items`."]
    EVENTS_PARTIAL = PARTIAL;
    #[doc = "If `true`, the valid readings of the body are accepted, and `errors` in the response \
        lists all others, as for `POST /items`."]
    READINGS_PARTIAL = PARTIAL;
    #[doc = "If `true`, the valid items of the body are voided, and `errors` in the response lists \
        all others, as for `POST /items`."]
    VOIDS_PARTIAL = PARTIAL;
    #[doc = "If `true`, the valid ids of the body are voided, and `errors` in the response lists \
        all others, as for `POST /items`."]
    READING_VOIDS_PARTIAL = PARTIAL;
    /// The field that has the id, instead of `id`: a name, or a dotted path such as `user.id`. An
    /// item without it is invalid.
    ID_FIELD = Param::new("id_field", String::schema).within(1, PATH_CHARS_MAX);
    /// The field that has the tenant, instead of `tenant`: a name, or a dotted path.
    TENANT_FIELD = Param::new("tenant_field", String::schema).within(1, PATH_CHARS_MAX);
    /// The tenant of all items. An item that names another tenant is invalid.
    POST_TENANT = Param::new(TENANT.name, tenant_text).within(1, TENANT_CHARS_MAX);
    /// The header `Headcount-Service` of an earlier response. Any other service then answers with
    /// 409, and counts nothing. A restored copy is the same service. `keyed` stands for any service
    /// that requires API keys.
    SERVICE = Param::new("service", || text().pattern(Some("^([0-9a-f]{32}|keyed)$")).into());

    /// The tenant.
    TENANT = Param::new("tenant", TenantText::schema).required().example(|| json!("asd"));
    /// A tenant. Can be repeated, up to 1,000 times.
    TENANTS = Param::new(TENANT.name, tenant_list).required().within(1, 1_000).exploded()
        .example(|| json!(["asd"]));
    /// The item's id.
    ID = Param::new("id", IdText::schema).required().example(|| json!("5"));
    /// An id. Repeat it for up to 256 ids.
    IDS = Param::new(ID.name, Vec::<IdText>::schema).required().within(1, 256)
        .example(|| json!(["5"]));
    /// The meter.
    METER = Param::new("meter", NameText::schema).required().example(|| json!("cost"));
    /// Lists only readings with a value in this meter, and omits their other values. Repeat the
    /// parameter to select several meters.
    METERS = Param::new(METER.name, Vec::<NameText>::schema).within(0, 256);
    /// Omits all other meters from `meters` and `expired`. Repeat the parameter to select several
    /// meters.
    LOOKUP_METERS = METERS;

    /// Lists only tenants with this prefix.
    PREFIX = Param::new("prefix", String::schema).within(0, TENANT_CHARS_MAX);
    /// Leaves out the tenants whose names precede this one.
    FIRST_TENANT = Param::new("first_tenant", TenantText::schema);
    /// Only the meters of tenants with this prefix.
    METERS_PREFIX = PREFIX;
    /// Adds up only the tenants with this prefix.
    TOTAL_PREFIX = PREFIX;
    /// Lists only tenants whose total has reached this number.
    AT_LEAST = Param::new("at_least", String::schema).example(|| json!("1000"));
    /// Up to 8 dimensions, with commas between them. The answer has a group for each combination.
    BY = Param::new("by", String::schema).example(|| json!("model"));
    /// Returns only this many groups of `by`, with the greatest total first and without a cursor.
    /// A read of all tenants ranks the tenants, and then takes no `by`. Ties keep their usual
    /// order, and null totals come last. Excludes `limit`, `cursor` and `measure=digest`. `top`
    /// times the number of buckets is at most 100,000.
    TOP = Param::new("top", u64::schema).within(1, 1_000);
    /// `name:value` selects readings whose dimension has this value. `name:` selects readings
    /// without the dimension. If repeated, filters on the same name are combined with OR, and
    /// filters on different names with AND.
    WHERE = Param::new("where", Vec::<String>::schema).within(0, 256);
    /// Selects readings by `name:value`, as for a tenant's meter.
    TOTAL_WHERE = WHERE;
    /// A `name:value` filter on a dimension, as for a meter.
    LIST_WHERE = WHERE;
    /// `asc` (default) gives the oldest first, `desc` the newest.
    ORDER = Param::new("order", || choice(["asc", "desc"]));

    /// Maximum number of groups (1,000 by default) and of tenants (100 by default) in the page. A
    /// page may be short even though more follow. Only the last page has no `next_cursor`.
    LIMIT = Param::new("limit", u64::schema).within(1, METER_GROUPS_MAX);
    /// Maximum number of tenants in the page; 100 by default. A page may be short even though more
    /// follow. Only the last page has no `next_cursor`.
    TENANTS_LIMIT = LIMIT.within(1, PAGE_TENANTS_MAX);
    /// Maximum number of entries in the page; 1,000 by default. A page may be short or empty even
    /// though more follow. Only the last page has no `next_cursor`.
    LIST_LIMIT = LIMIT.within(1, ENTRIES_MAX);
    /// The `next_cursor` of the previous page.
    CURSOR = Param::new("cursor", String::schema);
    /// The `next_cursor` of the previous page.
    TENANTS_CURSOR = CURSOR.within(0, TENANT_CHARS_MAX);

    /// What to count; `distinct` by default.
    USAGE_MEASURE = Param::new(MEASURE.name, usage_measure);
    /// A rolling window, in steps. For example, `step=day&window=30` gives monthly active users for
    /// each day. Each bucket counts the ids in the window that ends with the bucket, even if the
    /// window starts before `from`. `total` still covers only the period. Requires `step` and
    /// `measure=distinct`.
    WINDOW = Param::new("window", u16::schema).within(1, BUCKETS_MAX);

    /// The beginning: a date in `tz`, or an instant. For events it must be on a quarter-hour; for
    /// meters it may be any millisecond.
    FROM = LIST_FROM.required();
    /// The beginning: a date in `tz`, or an instant. Without it, the list begins at the horizon, or
    /// at the earliest reading if nothing has expired.
    LIST_FROM = Param::new("from", String::schema).example(|| json!("2025-05-01"));
    /// The end, exclusive. Defaults to the end of the current quarter-hour.
    TO = Param::new("to", String::schema).example(|| json!("2025-06-01"));
    /// The end, exclusive. With `from`, the default is the end of the current quarter-hour, as for
    /// a meter. Without `from` and `to`, all readings are listed.
    LIST_TO = TO;
    /// Leaves out the time before this date or instant, which must be earlier than `to`. Steps
    /// still count from `from`, so the first bucket may be cut short. After a 410, pass
    /// `expired_before` to read the rest of the period.
    SINCE = Param::new("since", String::schema);
    /// The length of a bucket. By default, the whole period is one bucket. Bucket k starts at
    /// `from` plus k steps. `15m` and `hour` are elapsed time, and longer steps follow the calendar
    /// of `tz`. The last bucket ends at `to`. At most 10,000 buckets are allowed.
    STEP = Param::new("step", || choice(BucketStep::ALL.map(BucketStep::as_str)));
    /// An IANA time zone. By default, the calendar uses the offset of `from`, or UTC if `from` has
    /// no offset, and boundaries are returned in UTC.
    TZ = Param::new("tz", String::schema).example(|| json!("Europe/Berlin"));
    /// The IANA time zone of `from` and `to`. The times of entries are in UTC.
    LIST_TZ = TZ;

    /// How a bucket's values are aggregated; `sum` by default. `latest` is the value with the
    /// latest time, or the greatest such value in a tie. `distinct` counts the distinct values of
    /// the dimension `of`. `digest` is a checksum of the listed readings; digests add up modulo
    /// 2^96.
    MEASURE = Param::new("measure", || choice(Aggregate::ALL.iter().map(|each| each.as_str())));
    /// Whether to add up the amounts or to count the readings; `sum` by default.
    TOTAL_MEASURE = Param::new(MEASURE.name, || choice(["sum", "count"]));
    /// With `measure=distinct`, and only then: the dimension whose values are counted.
    OF = Param::new("of", NameText::schema);

    /// The `token` of a response to a post, a void or an erasure. An exact answer includes the
    /// effect of that request. Up to 128 tokens can be given: repeat the parameter, or put commas
    /// between them.
    AFTER = Param::new("after", Vec::<TokenText>::schema).within(0, TOKENS_MAX);
    /// What an answer must include to be exact. `session` (default): every item that any
    /// coordinator acknowledged before, and nothing less than this coordinator's earlier answers.
    /// `strong`: the same, confirmed by a majority of the counters, or else 503. `eventual`: no
    /// requirement; the answer is what is known immediately, and is never exact.
    CONSISTENCY = Param::new("consistency", || choice(["session", "strong", "eventual"]));
    /// Maximum time to wait for an exact answer, in milliseconds; 5,000 by default. After that, the
    /// answer is what is known, with `exact` false; a `strong` read fails with 503.
    TIMEOUT_MS = Param::new("timeout_ms", u64::schema).within(0, TIMEOUT_MS_MAX as usize);

    /// If `true`, nothing changes: the answer says whether the tenant is erased already, and
    /// whether its name could be reopened.
    DRY_RUN = Param::new("dry_run", bool::schema);
    /// Readings before this time expire: an instant with an offset, or a date in `tz`. The time
    /// must be from 1980 on, and at least seven days ago.
    BEFORE = Param::new("before", String::schema).required()
        .example(|| json!("1980-01-01T00:00:00Z"));
    /// The IANA time zone of `before`. There is no default.
    EXPIRE_TZ = TZ;
    /// If `true`, nothing changes: the request is checked, and the answer has the horizon that
    /// would result. The balances are checked only if the API key has the scope `read`.
    EXPIRE_DRY_RUN = DRY_RUN.example(|| json!(true));
    /// If `true`, the readings expire even if prepaid balances or carried debts are lost.
    FORCE = Param::new("force", bool::schema);
    /// If `true`, the purge also removes voided and expired readings, and versions that count in no
    /// meter. Pass the parameter to `GET /purge` too, so that a counter that restarted during the
    /// purge is reported.
    READINGS = Param::new("readings", bool::schema);
    /// `writes`: whether posts are accepted. `reads`: whether answers can be exact. Both by
    /// default.
    FOR = Param::new("for", || choice(["writes", "reads"]));
}

/// Defines a type for each list. A route names the type in `params(…)` of its description, and
/// passes its `ALL` to `QueryParams::only`.
macro_rules! lists {
    ($($name:ident = $params:expr;)+) => {$(
        pub(crate) enum $name {}

        impl $name {
            pub(crate) const ALL: &[&Param] = &$params;
        }

        impl IntoParams for $name {
            fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
                Self::ALL.iter().map(|param| param.to_openapi()).collect()
            }
        }
    )+};
}

// The description has a route's parameters in this order. Add a new one at the end, because
// generated clients pass parameters by position.
lists! {
    ItemsParams = [ID_FIELD, TENANT_FIELD, POST_TENANT, PARTIAL, SERVICE];
    VoidsParams = [ID_FIELD, TENANT_FIELD, POST_TENANT, VOIDS_PARTIAL];
    ReadingVoidsParams = [ID_FIELD, TENANT_FIELD, POST_TENANT, READING_VOIDS_PARTIAL];
    EventsParams = [
        ID_FIELD, TENANT_FIELD, POST_TENANT, TIME_FIELD, POST_TZ, EVENTS_PARTIAL, SERVICE,
    ];
    ReadingsParams = [
        ID_FIELD, TENANT_FIELD, POST_TENANT, TIME_FIELD, POST_TZ, VALUES, DIMENSIONS,
        REVISION_FIELD, READINGS_PARTIAL, SERVICE,
    ];

    ReadParams = [AFTER, CONSISTENCY, TIMEOUT_MS];
    CountsParams = [TENANTS, AFTER, CONSISTENCY, TIMEOUT_MS];
    TenantsParams = [PREFIX, TENANTS_LIMIT, TENANTS_CURSOR, AFTER, CONSISTENCY, TIMEOUT_MS];
    CohortsParams = [FROM, TO, STEP, TZ, AFTER, CONSISTENCY, TIMEOUT_MS];
    UsageParams = [FROM, TO, STEP, TZ, USAGE_MEASURE, WINDOW, AFTER, CONSISTENCY, TIMEOUT_MS];
    AllUsageParams = [
        FROM, TO, STEP, TZ, USAGE_MEASURE, WINDOW, PREFIX, TENANTS_LIMIT, TENANTS_CURSOR,
        AFTER, CONSISTENCY, TIMEOUT_MS,
    ];

    AllMetersParams = [METERS_PREFIX, AFTER, CONSISTENCY, TIMEOUT_MS];
    MeterReadParams = [
        FROM, TO, STEP, TZ, MEASURE, OF, BY, WHERE, LIMIT, CURSOR,
        AFTER, CONSISTENCY, TIMEOUT_MS, TOP, SINCE,
    ];
    RunParams = [
        FROM, TO, STEP, TZ, MEASURE, OF, BY, WHERE, LIMIT, CURSOR, PREFIX, AT_LEAST,
        AFTER, CONSISTENCY, TIMEOUT_MS, TOP, SINCE,
    ];
    TotalParams = [
        FROM, TO, STEP, TZ, TOTAL_PREFIX, TOTAL_MEASURE, BY, TOTAL_WHERE, TOP,
        AFTER, CONSISTENCY, TIMEOUT_MS, SINCE,
    ];
    ListParams = [
        LIST_FROM, LIST_TO, LIST_TZ, METERS, LIST_WHERE, ORDER, LIST_LIMIT, CURSOR,
        AFTER, CONSISTENCY, TIMEOUT_MS,
    ];
    ListsParams = [
        PREFIX, FIRST_TENANT, LIST_FROM, LIST_TO, LIST_TZ, METERS, LIST_WHERE, ORDER, LIST_LIMIT,
        CURSOR, AFTER, CONSISTENCY, TIMEOUT_MS,
    ];
    ByIdParams = [TENANT, IDS, LOOKUP_METERS, AFTER, CONSISTENCY, TIMEOUT_MS];

    EraseParams = [DRY_RUN];
    ExpireParams = [BEFORE, EXPIRE_TZ, EXPIRE_DRY_RUN, FORCE];
    PurgeParams = [READINGS];
    ReadyParams = [FOR];
}

fn tenant_text() -> RefOr<Schema> {
    let pattern = "^(?!\\.{1,2}$)[^\\u0000-\\u001f\\u007f-\\u009f]+$";
    text().pattern(Some(pattern)).into()
}

fn tenant_list() -> RefOr<Schema> {
    Array::new(Ref::from_schema_name(TenantText::name())).into()
}

fn usage_measure() -> RefOr<Schema> {
    let all = || UsageMeasure::ALL.iter();
    let meanings = all().map(|measure| format!("`{}`: {}.", measure.as_str(), measure.meaning()));
    text()
        .enum_values(Some(all().map(|measure| measure.as_str())))
        .description(Some(meanings.collect::<Vec<_>>().join(" ")))
        .into()
}
