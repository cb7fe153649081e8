//! Tests of messages: round trips, and bytes that are not messages.
//!
//! Invariant: any bytes decode to a valid message or are rejected, without a panic.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::{
    AllEpochs, Answer, Contains, ContainsQuery, Counts, CountsQuery, Coverage, ListQuery, Listing,
    Query, QueryError, ReadRequirement, Revision, ScannedUsage, Status, TenantRange, UsageQuery,
};
use headcount_model::{ItemHash, Period, Quarter, TenantName, Usage, UsageKind, UsageMeasure};
use headcount_replication::{BatchId, Epoch, LossId, Requirement, SEQUENCE_MAX, Sequences};

fn tenant() -> impl Strategy<Value = TenantName> {
    "[a-z\"\\\\é /]{1,8}".prop_map(|name| TenantName::new(&name).expect("valid"))
}

fn batches() -> impl Strategy<Value = Requirement> {
    let sequences = prop::collection::vec(1_u64..30, 0..8);
    let last = prop_oneof![Just(0), Just(SEQUENCE_MAX)];
    let part = (any::<u128>(), sequences, last);
    prop::collection::vec(part, 0..4).prop_map(|parts| {
        let mut requirement = Requirement::default();
        for (epoch, sequences, last) in parts {
            let mut set = Sequences::default();
            for sequence in sequences {
                set.insert(sequence);
            }
            set.insert(last);
            requirement.add_all(Epoch(epoch), &set);
        }
        requirement
    })
}

fn requirement() -> impl Strategy<Value = ReadRequirement> {
    let barrier = (any::<u128>(), any::<u64>()).prop_map(|(epoch, sequence)| BatchId {
        epoch: Epoch(epoch),
        sequence,
    });
    let barriers = prop::collection::vec(barrier, 0..3);
    let since = any::<Option<(u64, u64)>>();
    let all = prop_oneof![Just(AllEpochs::Listed), Just(AllEpochs::Omitted)];
    (batches(), barriers, any::<(u64, bool)>(), since, all).prop_map(
        |(batches, barriers, (wait_ms, whole_position), since, all_epochs)| ReadRequirement {
            all_epochs,
            batches,
            barriers,
            wait: Duration::from_millis(wait_ms),
            whole_position,
            since: since.map(|(life, commits)| Revision { life, commits }),
        },
    )
}

fn coverage() -> impl Strategy<Value = Coverage> {
    let loss = any::<Option<u64>>();
    let revision = any::<(u64, u64)>();
    (revision, any::<bool>(), any::<bool>(), batches(), loss).prop_map(
        |((life, commits), barriers, has_batches, covered, loss)| Coverage {
            life,
            barriers,
            has_batches,
            covered,
            commits,
            loss: loss.map(LossId),
            taken_back: Default::default(),
        },
    )
}

fn counts() -> impl Strategy<Value = Result<Answer<Counts>, QueryError>> {
    let counts = prop::collection::vec(any::<u64>(), 0..4);
    let good = (coverage(), counts).prop_map(|(coverage, counts)| {
        let value = Counts(counts);
        Ok(Answer { coverage, value })
    });
    prop_oneof![
        4 => good,
        1 => any::<String>().prop_map(|detail| Err(QueryError::Store(detail))),
        1 => any::<String>().prop_map(|detail| Err(QueryError::Unreachable(detail))),
    ]
}

fn usage_query() -> impl Strategy<Value = UsageQuery> {
    let boundaries = prop::collection::vec(0..=Quarter::LAST.number(), 2..6);
    let measure = prop_oneof![Just(UsageMeasure::Distinct), Just(UsageMeasure::New)];
    let tenants = prop::collection::btree_set(tenant(), 0..4);
    let key = prop::option::of("[a-z]{1,8}");
    let rolling =
        (1..4_u16).prop_map(|window| UsageKind::Rolling(window.try_into().expect("positive")));
    let shape = prop_oneof![Just(UsageKind::Plain), Just(UsageKind::Cohorts), rolling];
    let parts = (tenants, boundaries, measure, key, shape);
    parts.prop_map(|(tenants, mut boundaries, measure, key, shape)| {
        boundaries.sort_unstable();
        let period = Period::new(boundaries.into_iter().filter_map(Quarter::new).collect());
        let query = UsageQuery::new(Vec::from_iter(tenants), period.expect("valid"), measure);
        let query = query.expect("valid").asked_by(key);
        query.clone().shaped(shape).unwrap_or(query)
    })
}

fn there_and_back<M: Message>(message: &M) -> M {
    M::decode(&message.encode()).expect("just encoded")
}

proptest! {
    #[test]
    fn groups_survive_the_round_trip_and_share_what_they_require(
        shared in requirement(),
        others in prop::collection::vec(
            (prop::collection::vec(tenant(), 0..3), requirement()),
            0..4,
        ),
        tenants in prop::collection::vec(tenant(), 0..3),
    ) {
        let request = |(tenants, requirement): (Vec<_>, _)| {
            Request { query: CountsQuery(tenants.into()), requirement }
        };
        let mut queries: Vec<_> = others.into_iter().map(request).collect();
        let before = CountsGroup(queries.clone()).encode();
        let before = serde_json::from_slice::<serde_json::Value>(&before)
            .expect("JSON")["requirements"].as_array().expect("a list").len();
        for _ in 0..3 {
            queries.push(request((tenants.clone(), shared.clone())));
        }
        let group = CountsGroup(queries);
        let json: serde_json::Value = serde_json::from_slice(&group.encode()).expect("JSON");
        prop_assert!(json["requirements"].as_array().expect("a list").len() <= before + 1);
        prop_assert_eq!(there_and_back(&group).0, group.0);
    }

    #[test]
    fn queries_survive_the_round_trip(
        tenant in tenant(),
        hash: [u8; 12],
        prefix: String,
        after: Option<String>,
        limit: usize,
        requirement in requirement(),
    ) {
        let query = ContainsQuery { tenant, hash: ItemHash(hash) };
        let request = Request { query, requirement: requirement.clone() };
        prop_assert_eq!(there_and_back(&request), request);
        let query = ListQuery { range: TenantRange { prefix, after, limit } };
        let request = Request { query, requirement };
        prop_assert_eq!(there_and_back(&request), request);
    }

    #[test]
    fn answers_survive_the_round_trip(
        answers in prop::collection::vec(counts(), 0..6),
        coverage in coverage(),
        tenants in prop::collection::btree_map(tenant(), any::<u64>(), 0..4),
        flag: bool,
        numbers: [u64; 11],
        last: Option<(String, u64)>,
        doubt: Option<String>,
        problem: Option<String>,
    ) {
        // Each answer twice, so that some share a cover.
        let answers = CountsAnswers([answers.clone(), answers].concat());
        prop_assert_eq!(there_and_back(&answers), answers);
        let value = Contains { counted: flag, voided: !flag };
        let membership = Answer { coverage: coverage.clone(), value };
        prop_assert_eq!(there_and_back(&membership), membership);
        let tenants = tenants.into_iter();
        let value = Listing {
            tenants: tenants.collect(),
            more: flag,
        };
        let listing = Answer { coverage, value };
        prop_assert_eq!(there_and_back(&listing), listing);
        let [tenants, items, epochs, holes, lag_ms, redeliveries, snapshots, forks, disk_bytes,
            memory_bytes, runs] = numbers;
        let status = Status {
            disconnected: None,
            starting: flag,
            catch_up: None,
            last_catch_up: problem.clone(),
            last_catch_up_ms_ago: Some(lag_ms),
            doubt_ms_ago: Some(lag_ms),
            applied: 12,
            duplicates: 13,
            commit_us: 14,
            memory_wanted_bytes: 15,
            conflicts: 16,
            recent_conflicts: vec![crate::RecentConflicts {
                conflict: headcount_model::Conflict::Outranked,
                tenant: problem.clone(),
                readings: 23,
                last_ms_ago: lag_ms,
            }],
            readings: Some(19),
            corrections: Some(20),
            disk_free_bytes: flag.then_some(21),
            horizon: headcount_model::Horizon::at_ms(22),
            certificate_expires_ms: Some(17),
            last_backup_ms: Some(18),
            needs_keys: true,
            not_restored: flag,
            version: "0.1.0".into(),
            name: "c1".into(), complete: flag, tenants, items, epochs, last_applied: last, holes,
            lag_ms, redeliveries, snapshots, forks, disk_bytes, memory_bytes, runs, doubt,
            problem,
        };
        prop_assert_eq!(there_and_back(&status), status);
    }

    #[test]
    fn usage_survives_the_round_trip_and_fits_its_query_only(
        query in usage_query(),
        requirement in requirement(),
        coverage in coverage(),
        (total, count, sightings) in any::<(u64, u64, u64)>(),
    ) {
        let request = Request { query: query.clone(), requirement };
        prop_assert_eq!(there_and_back(&request), request);
        let answer = |value| Answer { coverage: coverage.clone(), value };
        let of = |tenants, buckets| {
            let usage = Usage { total, buckets: vec![count; buckets], sightings };
            answer(ScannedUsage::Usage(vec![usage; tenants]))
        };
        let tenants = query.tenants().len();
        let buckets = query.shape().counts(query.period());
        let refusal = answer(ScannedUsage::TooLarge { sightings, sightings_max: total });
        for right in [of(tenants, buckets), refusal] {
            prop_assert!(query.fits(&right.value));
            prop_assert_eq!(there_and_back(&right), right);
        }
        prop_assert!(!query.fits(&of(tenants + 1, buckets).value));
        prop_assert_eq!(query.fits(&of(tenants, buckets + 1).value), tenants == 0);
    }

    #[test]
    fn any_bytes_are_refused_or_read_without_a_panic(
        bytes: Vec<u8>,
        group in prop::collection::vec(counts(), 0..3),
        at: prop::sample::Index,
        put: u8,
    ) {
        let mut damaged = CountsAnswers(group).encode();
        let at = at.index(damaged.len());
        damaged[at] = put;
        for bytes in [&bytes, &damaged] {
            let _ = CountsGroup::decode(bytes);
            let _ = CountsAnswers::decode(bytes);
            let _ = Request::<ContainsQuery>::decode(bytes);
            let _ = Request::<ListQuery>::decode(bytes);
            let _ = Answer::<Contains>::decode(bytes);
            let _ = Answer::<Listing>::decode(bytes);
            let _ = Request::<UsageQuery>::decode(bytes);
            let _ = Answer::<ScannedUsage>::decode(bytes);
            let _ = Status::decode(bytes);
            let _ = LossPlan::decode(bytes);
            let _ = LossRequest::decode(bytes);
let _ = ForwardedSpend::decode(bytes);
let _ = SpendAnswer::decode(bytes);
            let _ = LossReceipt::decode(bytes);
        }
    }
}

#[test]
fn the_json_is_as_documented() {
    let mut requirement = Requirement::default();
    let sequences = Sequences::from_parts(4, vec![(6, 7)]).expect("valid");
    requirement.add_all(Epoch(0xab), &sequences);
    let request = Request {
        query: CountsQuery(Arc::new([TenantName::new("asd").expect("valid")])),
        requirement: ReadRequirement {
            batches: requirement,
            ..ReadRequirement::default()
        },
    };
    let text = String::from_utf8(CountsGroup(vec![request]).encode()).expect("UTF-8");
    let epoch = "000000000000000000000000000000ab";
    let expected = format!(
        concat!(
            r#"{{"requirements":[[{{"partition":0,"epoch":"{epoch}","prefix":4,"#,
            r#""beyond":[[6,7]]}}]],"queries":[{{"tenants":["asd"],"requirement":0,"barriers":[],"#,
            r#""wait_ms":0,"whole_position":false}}]}}"#
        ),
        epoch = epoch
    );
    assert_eq!(text, expected);
}

#[test]
fn invalid_usage_queries_are_refused() {
    let decodes = |tenants: &str, period: &str, measure: &str| {
        let demand = r#"{"requirement":[],"barriers":[],"wait_ms":0,"whole_position":false}"#;
        let text = format!(
            r#"{{"tenants":{tenants},"period":{period},"measure":"{measure}","demand":{demand}}}"#
        );
        Request::<UsageQuery>::decode(text.as_bytes()).is_ok()
    };
    let two = r#"["a","b"]"#;
    assert!(decodes(two, "[1,1,16777215]", "new"));
    assert!(!decodes(two, "[1,2]", "sum"));
    let shaped = |buckets: u32, shape: &str, measure| {
        let period = Vec::from_iter(0..=buckets);
        decodes(two, &format!(r#"{period:?},"shape":{shape}"#), measure)
    };
    assert!(shaped(100, r#""cohorts""#, "distinct") && shaped(2, r#"{"rolling":2}"#, "distinct"));
    assert!(!shaped(101, r#""cohorts""#, "distinct") && !shaped(2, r#""cohorts""#, "new"));
    assert!(
        !shaped(2, r#"{"rolling":3}"#, "distinct") && !shaped(2, r#"{"rolling":0}"#, "distinct")
    );
    for tenants in [r#"["b","a"]"#, r#"["a","a"]"#, r#"["\u0010a\u00010000"]"#] {
        assert!(!decodes(tenants, "[1,2]", "new"), "{tenants}");
    }
    let most = format!("{:?}", Vec::from_iter(0..=10_000));
    let too_many = format!("{:?}", Vec::from_iter(0..=10_001));
    for period in ["[]", "[1]", "[2,1]", "[1,16777216]", &too_many] {
        assert!(!decodes(two, period, "new"), "{period}");
    }
    let names = |count| {
        format!(
            "{:?}",
            Vec::from_iter((0..count).map(|n| format!("{n:02}")))
        )
    };
    assert!(decodes(&names(10), &most, "distinct"));
    assert!(!decodes(&names(11), &most, "distinct"));
}

/// Other requests and answers have the form that every release knows.
#[test]
fn an_item_and_a_list_are_written_as_documented() {
    fn text(message: &impl Message) -> String {
        String::from_utf8(message.encode()).expect("UTF-8")
    }
    let demand = r#""demand":{"requirement":[],"barriers":[],"wait_ms":0,"whole_position":false}"#;
    let tenant = TenantName::new("asd").expect("valid");
    let query = ContainsQuery {
        tenant: tenant.clone(),
        hash: ItemHash([0xab; 12]),
    };
    let requirement = ReadRequirement::default();
    let expected = format!(
        r#"{{"tenant":"asd","hash":"{}",{demand}}}"#,
        "ab".repeat(12)
    );
    assert_eq!(text(&Request { query, requirement }), expected);
    let range = TenantRange {
        prefix: "a".into(),
        after: None,
        limit: 5,
    };
    let query = ListQuery { range };
    let requirement = ReadRequirement::default();
    let expected = format!(r#"{{"list":{{"prefix":"a","after":null,"limit":5}},{demand}}}"#);
    assert_eq!(text(&Request { query, requirement }), expected);

    let coverage = Coverage {
        life: 7,
        has_batches: true,
        ..Coverage::default()
    };
    let cover = r#""cover":{"life":7,"barriers":false,"partitions":[[0,true]],"covered":[]}"#;
    let contains = Answer {
        coverage: coverage.clone(),
        value: Contains {
            counted: true,
            voided: false,
        },
    };
    assert_eq!(text(&contains), format!(r#"{{{cover},"counted":true}}"#));
    let value = Listing {
        tenants: vec![(tenant, 3)],
        more: false,
    };
    let listing = Answer { coverage, value };
    let expected = format!(r#"{{{cover},"tenants":[["asd",[3]]],"more":false}}"#);
    assert_eq!(text(&listing), expected);
    let one = |limit| ListQuery {
        range: TenantRange {
            prefix: String::new(),
            after: None,
            limit,
        },
    };
    assert!(one(1).fits(&listing.value) && !one(0).fits(&listing.value));
    for (right, wrong) in [("[3]", "[3,4]"), ("[0,true]", "[1,true]"), ("[0,true]", "")] {
        let read = Answer::<Listing>::decode(expected.replace(right, wrong).as_bytes());
        assert!(read.is_err(), "{wrong:?} is not of the sole partition");
    }
}

/// A status without a problem keeps the first release's format, which still decodes.
#[test]
fn a_status_of_another_release_is_read() {
    let first = concat!(
        r#"{"name":"c1","complete":true,"tenants":1,"items":2,"epochs":3,"last_applied":null,"#,
        r#""holes":4,"lag_ms":5,"redeliveries":6,"snapshots":7,"forks":8,"disk_bytes":9,"#,
        r#""memory_bytes":10,"runs":11}"#
    );
    let status = Status::decode(first.as_bytes()).expect("read");
    assert_eq!(status.problem, None);
    assert_eq!(String::from_utf8(status.encode()).expect("UTF-8"), first);
    let later = first.replace('}', r#","problem":"why","later":[1]}"#);
    let status = Status::decode(later.as_bytes()).expect("read");
    assert_eq!(status.problem.as_deref(), Some("why"));
}

/// A coverage without a loss keeps the first release's format, and decodes with no loss ID.
#[test]
fn a_cover_of_another_release_is_read() {
    let first = concat!(
        r#"{"covers":[{"life":1,"barriers":true,"partitions":[[0,false]],"covered":[]}],"#,
        r#""answers":[{"counts":{"cover":0,"counts":[]}}]}"#
    );
    let answers = CountsAnswers::decode(first.as_bytes()).expect("read");
    let cover = &answers.0[0].as_ref().expect("counts").coverage;
    assert_eq!(cover.loss, None);
    assert_eq!(String::from_utf8(answers.encode()).expect("UTF-8"), first);
    let now = first.replace(
        r#""covered":[]"#,
        r#""covered":[],"loss":"00000000000000ab""#,
    );
    let answers = CountsAnswers::decode(now.as_bytes()).expect("read");
    let cover = &answers.0[0].as_ref().expect("counts").coverage;
    assert_eq!(cover.loss, Some(LossId(0xab)));
    assert_eq!(String::from_utf8(answers.encode()).expect("UTF-8"), now);
    let wrong = now.replace("00ab", "0AB");
    assert!(CountsAnswers::decode(wrong.as_bytes()).is_err());
}

#[test]
fn inconsistent_messages_are_refused() {
    let group = |requirements: &str, queries: &str| {
        let text = format!(r#"{{"requirements":{requirements},"queries":{queries}}}"#);
        CountsGroup::decode(text.as_bytes())
    };
    let query =
        r#"{"tenants":[],"requirement":0,"barriers":[],"wait_ms":0,"whole_position":false}"#;
    let part = |epoch: &str, beyond: &str| {
        format!(r#"[[{{"partition":0,"epoch":"{epoch}","prefix":4,"beyond":{beyond}}}]]"#)
    };
    let epoch = "0".repeat(32);
    assert!(group(&part(&epoch, "[]"), &format!("[{query}]")).is_ok());
    assert!(
        group("[]", &format!("[{query}]")).is_err(),
        "the requirement does not exist"
    );
    assert!(
        group(&part(&epoch, "[[5,6]]"), "[]").is_err(),
        "touches the prefix"
    );
    assert!(group(&part(&"A".repeat(32), "[]"), "[]").is_err());
    assert!(group(&part(&format!("+{}", "0".repeat(31)), "[]"), "[]").is_err());
    assert!(group(&part(&"0".repeat(31), "[]"), "[]").is_err());
    let many = vec![query; GROUP_QUERIES_MAX + 1].join(",");
    assert!(group("[[]]", &format!("[{many}]")).is_err());
    let bare = query.replace("[]", r#"["."]"#);
    assert!(
        group("[[]]", &format!("[{bare}]")).is_err(),
        "not a tenant's name"
    );

    // Short to send, but large in memory.
    let parts: Vec<String> = (0..GROUP_EPOCHS_MAX)
        .map(|epoch| format!(r#"{{"partition":0,"epoch":"{epoch:032x}","prefix":1}}"#))
        .collect();
    let long = format!("[[{}]]", parts.join(","));
    assert!(group(&long, &format!("[{query}]")).is_ok());
    assert!(group(&long, &format!("[{query},{query}]")).is_err());

    let cover = r#"{"life":1,"barriers":true,"partitions":[[0,true]],"covered":[]}"#;
    let answers = |counts: &str| {
        let text = format!(
            r#"{{"covers":[{cover}],"answers":[{{"counts":{{"cover":0,"counts":{counts}}}}}]}}"#
        );
        CountsAnswers::decode(text.as_bytes())
    };
    assert!(answers("[[1],[2]]").is_ok());
    assert!(
        answers("[[1],[2,3]]").is_err(),
        "two counts for one partition"
    );
}

/// Nodes of 0.11 send and expect the fields of a partition.
#[test]
fn ids_and_counts_keep_their_partition_in_json() {
    let id = BatchId {
        epoch: Epoch(0xab),
        sequence: 4,
    };
    let epoch = "000000000000000000000000000000ab";
    let json = format!(r#"{{"partition":0,"epoch":"{epoch}","sequence":4}}"#);
    assert_eq!(serde_json::to_string(&id).expect("written"), json);
    assert_eq!(serde_json::from_str::<BatchId>(&json).expect("read"), id);
    let other = serde_json::from_str::<BatchId>(&json.replace(":0,", ":3,"));
    assert!(other.is_err_and(|error| error.to_string().contains("partition 3")));
    let counts = serde_json::to_string(&Counts(vec![3, 0]));
    assert_eq!(counts.expect("written"), "[[3],[0]]");
}

#[test]
fn a_node_of_0_11_that_allows_a_digest_gets_all_epochs() {
    let asked = serde_json::from_str::<AllEpochs>(r#""digest""#);
    assert_eq!(asked.expect("read"), AllEpochs::Listed);
}
