//! Tests of counters that differ in their horizon.
//!
//! Invariant: a refusal outranks every answer that the read has received.

use super::scans::meter_query;
use super::*;
use headcount_model::{Aggregate, Horizon};

const HORIZON: Horizon = Horizon::at_ms(1 << 40);
const SESSION: ReadOptions = ReadOptions::new(Consistency::Session, Duration::from_millis(100));

#[tokio::test(start_paused = true)]
async fn a_counter_that_missed_the_expiry_does_not_answer_for_the_others() {
    for informed in 0..3 {
        let world = World::new(3);
        world.start().await;
        let all = PartitionedCoordinator::from(world.coordinator.clone());
        world.reach(&[informed]);
        all.expire(HORIZON).await.expect("durable");
        for exact in [true, false] {
            let sum = all.read(&meter_query(Aggregate::Sum), &SESSION).await;
            assert_eq!(sum, Err(ReadError::Expired(HORIZON)));
            let read = all.horizon(&SESSION).await.expect("an answer");
            assert_eq!((read.value, read.exact), (HORIZON, exact));
            // Now no counter has everything, and the fullest one has no horizon.
            world.reach(&[(informed + 1) % 3]);
            world.post(1).await;
        }
    }
}
