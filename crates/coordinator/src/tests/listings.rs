//! Tests of listings from counters that need longer for a page than for a count.
//!
//! Invariant: see [`reads`](super::reads).

use futures_util::future::join_all;

use super::scripted::PAGE_TIME;
use super::*;
use headcount_model::TenantRange;
use headcount_rpc::ListQuery;

async fn list(world: &World, timeout: Duration) {
    let range = TenantRange {
        prefix: String::new(),
        after: None,
        limit: 100,
    };
    let options = ReadOptions::new(Consistency::Session, timeout);
    let read = world.coordinator.read(&ListQuery { range }, &options).await;
    assert!(read.is_ok_and(|read| read.exact));
}

#[tokio::test(start_paused = true)]
async fn a_page_that_is_as_slow_as_the_last_one_is_read_by_one_counter() {
    let world = World::new(2);
    let timeout = 20 * PAGE_TIME;
    world.start().await;
    list(&world, timeout).await;
    assert_eq!(world.asked(), [1, 1], "nothing is known of pages yet");
    list(&world, timeout).await;
    assert_eq!(world.asked(), [1, 0]);
    list(&world, PAGE_TIME).await;
    assert_eq!(world.asked(), [1, 1], "the other one needs time, too");

    world.counters[0].set(Mode::Silent);
    let began = Instant::now();
    list(&world, timeout).await;
    assert!(began.elapsed() < 4 * PAGE_TIME);
}

#[tokio::test(start_paused = true)]
async fn few_of_many_late_reads_hedge_unless_their_counter_is_silent() {
    for (mode, hedges) in [(Mode::Answers, 10), (Mode::Silent, 200)] {
        let world = World::new(2);
        world.start().await;
        world.counters[0].set(mode);
        join_all((0..200).map(|_| list(&world, 100 * PAGE_TIME))).await;
        assert_eq!(world.asked(), [200, hedges]);
        assert!(world.began.elapsed() < 6 * PAGE_TIME);
    }
}
