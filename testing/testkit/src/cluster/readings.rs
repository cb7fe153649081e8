//! A client that posts readings, corrects and voids them, and reads their sums and lists.
//!
//! Invariant: the checker accepts every answer, and at the end only one sum is right.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::traffic::World;
use crate::checker::{Dice, READ_TURNS};
use crate::node::ApiResponse;
use crate::wait;

impl World {
    /// Posts and reads in turn until the world is done. It makes the first `turns` kinds of reads.
    pub async fn meter_until_done(self: Arc<Self>, turns: u64) {
        let mut dice = Dice::new();
        while !self.done.load(Ordering::SeqCst) {
            let number = self.ledger.lock().readings.draw(&mut dice);
            let coordinators = self.coordinators.len() as u64;
            let _ = self
                .post_readings(dice.below(coordinators) as usize, number)
                .await;
            let _ = self
                .read_meter(dice.below(coordinators) as usize, dice.below(turns))
                .await;
            tokio::time::sleep(10 * self.pace()).await;
        }
    }

    fn url(&self, coordinator: usize) -> Result<String, &'static str> {
        self.coordinators[coordinator].url().ok_or("it is starting")
    }

    async fn send(&self, request: reqwest::RequestBuilder) -> Result<ApiResponse, String> {
        let answer = ApiResponse::try_of(request.timeout(super::traffic::REQUEST_LIMIT)).await;
        let answer = answer.map_err(|error| error.to_string())?;
        assert!(
            matches!(answer.status.as_u16(), 200 | 503),
            "{}",
            answer.text
        );
        if answer.status == 200 {
            Ok(answer)
        } else {
            Err(answer.text)
        }
    }

    async fn post_readings(&self, coordinator: usize, number: usize) -> Result<(), String> {
        let (path, body) = self.ledger.lock().readings.request(number);
        self.send(self.http.post(self.url(coordinator)? + path).json(&body))
            .await?;
        self.ledger.lock().readings.acknowledge(number);
        self.readings_acknowledged.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    async fn read_meter(&self, coordinator: usize, turn: u64) -> Result<(), String> {
        let begun = self.ledger.lock().readings.begin(turn);
        let answer = self
            .send(self.http.get(self.url(coordinator)? + &begun.path))
            .await?;
        assert_eq!(
            self.ledger.lock().readings.judge(&begun, &answer.json),
            Ok(())
        );
        Ok(())
    }

    /// Posts again what is not acknowledged, and reads both meters at every coordinator.
    pub(super) async fn settle_readings(&self) {
        let open = self.ledger.lock().readings.open();
        for number in open {
            wait::until("readings", async || self.post_readings(0, number).await).await;
        }
        for coordinator in 0..self.coordinators.len() {
            for turn in 0..READ_TURNS {
                wait::until("a sum", async || self.read_meter(coordinator, turn).await).await;
            }
        }
    }
}
