//! Tests of reads of usage, which take a counter longer than their timeout.
//!
//! Invariant: see [`reads`](super::reads).

use super::scripted::SCAN_TIME;
use super::*;
use headcount_model::{Aggregate, MeterPageQuery, MeterQuestion, Period, Quarter, UsageMeasure};
use headcount_rpc::{MeterQuery, ScannedUsage, UsageQuery};

async fn total(world: &World) -> Result<(u64, bool), ReadError> {
    let period = Period::new(vec![Quarter::FIRST, Quarter::LAST]).expect("valid");
    let query = UsageQuery::of(tenant(), period, UsageMeasure::Distinct);
    let options = ReadOptions::new(Consistency::Session, Duration::from_millis(100));
    let read = world.coordinator.read(&query, &options).await?;
    match read.value {
        ScannedUsage::Usage(each) => Ok((each[0].total, read.exact)),
        refused => panic!("{refused:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_counter_that_covers_the_read_scans() {
    let world = World::new(3);
    world.start().await;
    world.reach(&[2]);
    world.post(1).await;
    assert_eq!(total(&world).await, Ok((1, true)));
    assert_eq!(world.asked(), [0, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn another_counter_scans_soon_after_the_first_falls_silent() {
    let world = World::new(2);
    world.start().await;
    world.post(1).await;
    let began = Instant::now();
    let fall_silent = async {
        tokio::time::sleep(SCAN_TIME / 10).await;
        world.counters[0].set(Mode::Silent);
    };
    assert_eq!(tokio::join!(total(&world), fall_silent).0, Ok((1, true)));
    assert_eq!(world.asked(), [1, 1]);
    assert!(began.elapsed() < SCAN_TIME * 3 / 2);
}

#[tokio::test(start_paused = true)]
async fn without_a_counter_that_covers_the_read_the_fullest_answer_is_not_exact() {
    let world = World::new(3);
    world.start().await;
    world.reach(&[1]);
    world.post(1).await;
    world.reach(&[]);
    world.post(2).await;
    assert_eq!(total(&world).await, Ok((1, false)));
    world
        .counters
        .iter()
        .for_each(|counter| counter.set(Mode::Gone));
    assert_eq!(total(&world).await, Err(ReadError::NoCounter));
}

/// Looks up one id, and returns how many readings the answering counter has.
pub(super) async fn look_up(all: PartitionedCoordinator) -> Result<(u64, bool), ReadError> {
    let query = MeterQuery {
        question: MeterQuestion::ById(tenant(), [ItemHash::of_id("1")].into()),
        key: None,
    };
    let options = ReadOptions::new(Consistency::Session, Duration::from_secs(1));
    let read = all.read(&query, &options).await?;
    Ok((read.value.ids, read.exact))
}

#[tokio::test(start_paused = true)]
async fn a_quick_query_is_probed_for_only_when_it_is_late_and_scans_once() {
    let world = World::new(3);
    world.start().await;
    world.post(1).await;
    world.probed();
    for (meter_time, probes) in [(Duration::ZERO, 0), (SCAN_TIME, 1)] {
        world.counters[0].0.lock().meter_time = meter_time;
        assert_eq!(
            look_up(world.coordinator.clone().into()).await,
            Ok((1, true))
        );
        assert_eq!(world.asked(), [1, 0, 0]);
        assert_eq!(world.probed(), [probes, 0, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_quick_query_soon_leaves_a_counter_that_is_behind_or_silent() {
    for mode in [Mode::Answers, Mode::Silent] {
        let world = World::new(3);
        world.start().await;
        world.counters[0].set(mode);
        world.reach(&[2]);
        world.post(1).await;
        assert_eq!(
            look_up(world.coordinator.clone().into()).await,
            Ok((1, true))
        );
        assert_eq!(world.asked(), [1, 0, 1]);
        assert!(world.began.elapsed() < Duration::from_millis(100));
    }
}

#[tokio::test(start_paused = true)]
async fn a_quick_query_that_no_counter_covers_waits_once() {
    for (mode, expected) in [
        (Mode::Answers, Ok((0, false))),
        (Mode::Busy, Err(ReadError::TooManyWaiting)),
        (Mode::Silent, Err(ReadError::NoCounter)),
    ] {
        let world = World::new(2);
        world.start().await;
        world.reach(&[]);
        world.post(1).await;
        world.counters.iter().for_each(|counter| counter.set(mode));
        assert_eq!(look_up(world.coordinator.clone().into()).await, expected);
        assert!(world.began.elapsed() < Duration::from_millis(1_500));
    }
}

pub(super) fn meter_query(aggregate: Aggregate) -> MeterQuery {
    let page = MeterPageQuery {
        tenants: Vec::new(),
        meter: "m".to_owned(),
        aggregate,
        distinct: None,
        period: Period::new(vec![Quarter::FIRST, Quarter::LAST]).expect("valid"),
        instants_ms: Vec::new(),
        by: Vec::new(),
        filter: [].into(),
        subset: headcount_model::Subset::All,
        after: None,
        limits: (1, 1),
        top: None,
    };
    MeterQuery {
        question: page.into(),
        key: None,
    }
}

#[tokio::test(start_paused = true)]
async fn hashed_measures_need_one_upgraded_counter_and_sums_need_none() {
    let world = World::new(3);
    world.start().await;
    let options = ReadOptions::new(Consistency::Session, Duration::from_millis(100));
    let is_exact = async |aggregate| {
        let read = world
            .coordinator
            .read(&meter_query(aggregate), &options)
            .await;
        read.map(|read| read.exact)
    };
    world.counters[0].set(Mode::Older);
    world.counters[1].set(Mode::Older);
    for (third, expected) in [
        (Mode::Older, Err(ReadError::OlderCounter)),
        (Mode::Answers, Ok(true)),
        (Mode::Gone, Err(ReadError::OlderCounter)),
    ] {
        world.counters[2].set(third);
        assert_eq!(is_exact(Aggregate::Distinct).await, expected);
        assert_eq!(is_exact(Aggregate::Digest).await, expected);
        assert_eq!(is_exact(Aggregate::Sum).await, Ok(true));
    }
}
