//! Tests of reads from counters with more epochs than a query may carry.
//!
//! Invariant: see [the tests of reads](super::reads).

use super::*;

const EPOCHS: u64 = 100;

fn with_many_epochs() -> World {
    let world = World::new(3);
    for counter in &world.counters {
        apply_all(counter, EPOCHS);
    }
    world
}

/// Applies a batch of each epoch, and restarts the counter.
fn apply_all(counter: &Scripted, epochs: u64) {
    for epoch in 0..epochs {
        counter.apply(&batch(Epoch((100 + epoch).into()), 1));
    }
    counter.restart();
}

fn only(world: &World, answering: usize) {
    for (at, counter) in world.counters.iter().enumerate() {
        counter.set(if at == answering {
            Mode::Answers
        } else {
            Mode::Gone
        });
    }
}

#[tokio::test]
async fn no_query_carries_the_floor() {
    let world = with_many_epochs();
    world.start().await;
    for at in 0..3 {
        world.counters[at].restart();
        only(&world, at);
        assert_eq!(world.count(Consistency::Session).await, Ok((EPOCHS, true)));
        assert_eq!(world.counters[at].0.lock().carried, (1, 0));
    }
}

#[tokio::test]
async fn the_startup_read_requires_an_old_batch_that_one_counter_has() {
    let world = with_many_epochs();
    let late = batch(Epoch(150), 2);
    world.counters[2].apply(&late);
    world.counters[2].restart();
    world.start().await;
    only(&world, 0);
    assert_eq!(world.count(Consistency::Session).await, Ok((EPOCHS, false)));
    world.counters[0].apply(&late);
    assert_eq!(
        world.count(Consistency::Session).await,
        Ok((EPOCHS + 1, true))
    );
}

#[tokio::test]
async fn an_old_batch_that_was_shown_is_not_taken_back() {
    for consistency in [Consistency::Session, Consistency::Strong] {
        let world = with_many_epochs();
        world.start().await;
        world.counters[2].apply(&batch(Epoch(150), 2));
        world.counters[2].restart();
        if consistency == Consistency::Session {
            only(&world, 2);
        }
        assert_eq!(world.count(consistency).await, Ok((EPOCHS + 1, true)));
        only(&world, 0);
        assert_eq!(world.count(Consistency::Session).await, Ok((EPOCHS, false)));
    }
}

#[tokio::test]
async fn a_counter_that_gets_only_what_a_query_carries_is_not_exact() {
    let world = with_many_epochs();
    world.start().await;
    only(&world, 0);
    let counter = &world.counters[0];
    counter.lose_disk();
    counter.0.lock().complete = true;
    let most = async {
        tokio::task::yield_now().await;
        (1..EPOCHS).for_each(|epoch| counter.apply(&batch(Epoch((99 + epoch).into()), 1)));
    };
    let (read, ()) = tokio::join!(world.count(Consistency::Session), most);
    assert_eq!(read, Ok((EPOCHS - 1, false)));
}

#[tokio::test]
async fn a_counter_that_lacks_an_epoch_is_compared_once() {
    let world = with_many_epochs();
    world.start().await;
    world.poll_counters(Duration::from_secs(5)).await;
    let counter = &world.counters[2];
    counter.lose_disk();
    apply_all(counter, EPOCHS - 1);
    counter.0.lock().complete = true;
    counter.0.lock().whole_answers = 0;
    only(&world, 2);
    for _ in 0..3 {
        assert_eq!(
            world.count(Consistency::Session).await,
            Ok((EPOCHS - 1, false))
        );
        // One answer shows that the counter has restarted, and one is compared with the floor.
        assert_eq!(counter.0.lock().whole_answers, 2);
    }
}
