//! Tests of the floor: what every read requires, although queries do not carry it.
//!
//! Invariant: see [the tests of reads](super::reads).

use std::time::Duration;

use super::*;
use crate::Consistency;

/// A started coordinator of three counters that have a batch of each of 50 other incarnations. All
/// of these batches were shown.
async fn shown_many() -> World {
    let world = World::new(3);
    world.start().await;
    for epoch in 100..150 {
        for counter in &world.counters {
            counter.apply(&batch(Epoch(epoch), 1));
        }
    }
    world.poll_counters(Duration::from_secs(5)).await;
    assert_eq!(world.count(Consistency::Session).await, Ok((50, true)));
    world
}

async fn is_exact(world: &World) -> bool {
    let (_, exact) = world.count(Consistency::Session).await.expect("an answer");
    exact
}

fn raise(world: &World) {
    world.coordinator.inner.reader.session.raise_floor();
}

#[tokio::test]
async fn queries_and_answers_carry_few_epochs_however_many_there_are() {
    let world = shown_many().await;
    assert_eq!(world.count(Consistency::Session).await, Ok((50, true)));
    assert!(world.counters[0].0.lock().carried.0 >= 50);
    raise(&world);
    world.poll_counters(Duration::from_secs(5)).await;
    world.counters[0].apply(&foreign(1));
    for consistency in [Consistency::Session, Consistency::Strong] {
        assert_eq!(world.count(consistency).await, Ok((51, true)));
        let (required, named) = world.counters[0].0.lock().carried;
        assert!(required <= 3 && named <= 3, "{required}, {named}");
    }
    assert_eq!(world.count(Consistency::Eventual).await, Ok((51, false)));
    let (required, named) = world.counters[0].0.lock().carried;
    assert!(required == 0 && named <= 3, "{required}, {named}");
}

/// An accepted loss requires what the counters held, which is mostly in the floor.
#[tokio::test]
async fn queries_omit_positions_that_the_floor_covers() {
    let world = shown_many().await;
    raise(&world);
    world.poll_counters(Duration::from_secs(5)).await;
    let session = &world.coordinator.inner.reader.session;
    let floor = session.floor().expect("started");
    session.note_shown(&floor.batches);
    raise(&world);
    assert!(is_exact(&world).await);
    assert!(world.counters[0].0.lock().carried.0 <= 3);
}

/// A counter's machine is restored from a snapshot that includes its memory. Until its log notices,
/// the counter keeps its incarnation.
#[tokio::test]
async fn a_counter_that_went_back_covers_the_whole_floor_again() {
    let world = shown_many().await;
    let before = world.counters[0].0.lock().clone();
    for counter in &world.counters {
        counter.apply(&foreign(1));
    }
    assert_eq!(world.count(Consistency::Session).await, Ok((51, true)));
    raise(&world);
    world.poll_counters(Duration::from_secs(5)).await;
    *world.counters[0].0.lock() = before;
    world.counters[1].set(Mode::Gone);
    world.counters[2].set(Mode::Gone);
    assert_eq!(world.count(Consistency::Session).await, Ok((50, false)));
}

#[tokio::test]
async fn batches_shown_before_the_floor_rises_are_still_required() {
    let world = shown_many().await;
    // Only the first counter has this batch, and shows it.
    world.counters[0].apply(&foreign(1));
    assert_eq!(world.count(Consistency::Session).await, Ok((51, true)));
    for looks in [false, true] {
        raise(&world);
        if looks {
            world.poll_counters(Duration::from_millis(50)).await;
        }
        world.counters[0].set(Mode::Gone);
        assert_eq!(world.count(Consistency::Session).await, Ok((50, false)));
        world.counters[0].set(Mode::Answers);
        assert_eq!(world.count(Consistency::Session).await, Ok((51, true)));
    }
    world.counters[0].set(Mode::Gone);
    world.counters[1].apply(&foreign(1));
    assert_eq!(world.count(Consistency::Session).await, Ok((51, true)));
}

/// The counter missed two raises, so it has to cover the whole floor.
#[tokio::test]
async fn a_counter_that_was_away_covers_the_whole_floor_again() {
    let world = shown_many().await;
    world.counters[1].set(Mode::Gone);
    world.counters[2].set(Mode::Gone);
    for epoch in [200, 300] {
        for epoch in epoch..epoch + 10 {
            world.counters[0].apply(&batch(Epoch(epoch), 1));
        }
        world.poll_counters(Duration::from_millis(50)).await;
        assert!(is_exact(&world).await);
        raise(&world);
    }
    world.counters[0].set(Mode::Gone);
    world.counters[1].set(Mode::Answers);
    for epoch in 300..310 {
        world.counters[1].apply(&batch(Epoch(epoch), 1));
    }
    assert_eq!(world.count(Consistency::Session).await, Ok((60, false)));
    for epoch in 200..210 {
        world.counters[1].apply(&batch(Epoch(epoch), 1));
    }
    assert_eq!(world.count(Consistency::Session).await, Ok((70, true)));
}

/// New batches in known epochs do not raise the floor, while one counter lags slightly.
#[tokio::test]
async fn coordinators_that_post_on_do_not_raise_the_floor() {
    let world = shown_many().await;
    raise(&world);
    world.poll_counters(Duration::from_secs(5)).await;
    for sequence in 2..6 {
        for epoch in 100..110 {
            world.counters[0].apply(&batch(Epoch(epoch), sequence));
            world.counters[1].apply(&batch(Epoch(epoch), sequence - 1));
        }
        assert!(is_exact(&world).await);
        raise(&world);
        world.poll_counters(Duration::from_secs(5)).await;
        let (required, named) = world.counters[1].0.lock().carried;
        assert!(required <= 11 && named <= 10, "{required}, {named}");
    }
}
