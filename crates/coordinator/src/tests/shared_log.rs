//! A coordinator whose log other coordinators share: its barriers, its doubts and its waits.
//!
//! Invariant: time is virtual, so the durations are exact.

use futures_util::future::join_all;

use super::*;

/// A started coordinator of three counters that it has heard from.
async fn shared() -> World {
    let world = World::new(3);
    world.coordinator.share_log();
    world.start().await;
    world.poll_counters(Duration::from_secs(1)).await;
    world.barriers();
    world
}

impl World {
    /// How many barriers each counter has got since the last call.
    fn barriers(&self) -> Vec<usize> {
        let take = |counter: &Scripted| std::mem::take(&mut counter.0.lock().barriers).len();
        self.counters.iter().map(take).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_round_asks_one_counter_and_the_others_only_if_that_fails() {
    let world = shared().await;
    assert_eq!(world.count(Consistency::Session).await, Ok((0, true)));
    assert_eq!(world.barriers(), [1, 0, 0]);

    world.counters[0].set(Mode::Silent);
    assert_eq!(world.count(Consistency::Session).await, Ok((0, true)));
    world.barriers();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let began = Instant::now();
    assert_eq!(world.count(Consistency::Session).await, Ok((0, true)));
    assert_eq!(world.count(Consistency::Strong).await, Ok((0, true)));
    assert_eq!(began.elapsed(), Duration::ZERO, "nobody waits for it");
    let barriers = world.barriers();
    assert_eq!((barriers[0], barriers[1] + barriers[2]), (0, 3));
}

#[tokio::test(start_paused = true)]
async fn a_counter_that_has_returned_vouches_before_maintenance_notices() {
    let world = shared().await;
    world.counters[0].set(Mode::Gone);
    world.poll_counters(Duration::from_secs(1)).await;
    world.counters[0].set(Mode::Answers);
    world.counters[1].set(Mode::Gone);
    assert_eq!(world.count(Consistency::Strong).await, Ok((0, true)));
}

#[tokio::test(start_paused = true)]
async fn a_post_is_not_acknowledged_if_a_clone_shows_during_its_wait() {
    let world = shared().await;
    let find_clone = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        world.counters[0].apply(&own(2));
        world.poll_counters(Duration::from_secs(1)).await;
    };
    let (written, ()) = tokio::join!(world.coordinator.write(items(1).into()), find_clone);
    assert_eq!(written, Err(WriteError::LogEnded));
}

#[tokio::test(start_paused = true)]
async fn posts_share_their_wait_for_an_announcement() {
    let world = shared().await;
    assert!(world.coordinator.delays_posts());
    let post = async |id: u32| {
        tokio::time::sleep(Duration::from_millis(100) * id).await;
        let began = Instant::now();
        world.post(id).await;
        began.elapsed()
    };
    assert_eq!(
        join_all((0..5).map(post)).await,
        [Duration::from_secs(2); 5]
    );

    world.coordinator.note_echo(Instant::now(), Instant::now());
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(!world.coordinator.delays_posts());
    assert_eq!(post(0).await, Duration::ZERO);
}
