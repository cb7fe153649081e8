//! Tests of catch-up from a peer whose position takes longer than a timeout to arrive.
//!
//! Invariant: only answers that list epochs are slow.

use super::*;

/// Over a thousand epochs take longer than `OPTIONS.ask_timeout`.
const EPOCH_TIME: Duration = Duration::from_micros(100);

/// A peer behind a slow network.
struct Far(Near);

impl<Q: Query> Answers<Q> for Far
where
    Near: Answers<Q>,
{
    fn read<'a>(&'a self, query: &'a Q, requirement: &'a ReadRequirement) -> Answering<'a, Q> {
        async {
            let answer = self.0.read(query, requirement).await?;
            let epochs = u32::try_from(answer.coverage.covered.len()).expect("few");
            tokio::time::sleep(EPOCH_TIME * epochs).await;
            Ok(answer)
        }
        .boxed()
    }
}

impl Replica for Far {
    fn growth(&self) -> BoxFuture<'_, Result<headcount_model::Growth, QueryError>> {
        self.0.growth()
    }

    fn erasure(&self, request: ErasureRequest) -> BoxFuture<'_, Result<ErasureReply, QueryError>> {
        self.0.erasure(request)
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, QueryError>> {
        self.0.status()
    }
}

impl Peer for Far {
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, QueryError>> {
        self.0.snapshot()
    }
}

#[tokio::test]
async fn a_position_that_takes_longer_than_the_timeout_still_completes_a_newcomer() {
    let epochs = 4000;
    let log = Fanout(Arc::new(vec![Queue::default(), Queue::default()]));
    let batches = (1000..).take(epochs).map(|epoch| batch(epoch, 1));
    log.0[0].push(Delivered::Batches(batches.collect()));
    let (_, peer, reader) = start_counter(0, true, log.0[0].clone());
    let (control, own, _) = start_counter(1, false, log.0[1].clone());
    let peer: Arc<dyn Peer> = Arc::new(Far(Near("c0".into(), peer, reader, Arc::default())));
    let cluster = Cluster {
        peers: Arc::new(move || vec![Arc::clone(&peer)]),
        not_reached: Arc::new(|_| None),
    };
    let barriers = barriers(&own, &log, 100);
    tokio::spawn(AntiEntropy::new(own.clone(), control, barriers, cluster, OPTIONS).run());

    let deadline = Instant::now() + TEST_TIMEOUT;
    while !own.status().await.expect("it runs").complete {
        assert!(Instant::now() < deadline, "the newcomer becomes complete");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(own.status().await.expect("it runs").items, epochs as u64);
}
