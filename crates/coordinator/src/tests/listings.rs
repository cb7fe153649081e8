//! Tests of listings from counters that need longer for a page than for a count.
//!
//! Invariant: see [`reads`](super::reads).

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
    let options = ReadOptions {
        consistency: Consistency::Session,
        after: None,
        also_after: Vec::new(),
        timeout,
    };
    let read = world.coordinator.read(&ListQuery { range }, &options).await;
    assert!(read.is_ok_and(|read| read.exact));
}

#[tokio::test(start_paused = true)]
async fn a_page_that_is_as_slow_as_the_last_one_is_read_by_one_counter() {
    let (world, timeout) = (World::new(2), 20 * PAGE_TIME);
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
