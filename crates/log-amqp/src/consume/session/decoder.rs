//! Decodes the deliveries of one counter, the large ones on a thread of their own.
//!
//! Invariant: one thread allocates all large batches, however many workers the runtime has. glibc
//! keeps freed memory in the allocating thread's arena, and a session moves between workers, so
//! otherwise each of the four arenas would grow. A backlog then takes twice the memory.

use std::panic::{catch_unwind, resume_unwind};
use std::sync::OnceLock;
use std::thread;

use tokio::sync::{mpsc, oneshot};

use headcount_log::wire::{self, BatchDecodeError};
use headcount_replication::Batch;

/// Deliveries up to this size are decoded inline. With the default prefetch they total 2 MiB at
/// most.
const IN_PLACE_BYTES_MAX: usize = 32 * 1024;

type Job = Box<dyn FnOnce() + Send>;

/// Decodes deliveries. The thread starts with the first large delivery, and exits on drop.
#[derive(Default)]
pub(super) struct Decoder {
    jobs: OnceLock<mpsc::Sender<Job>>,
}

impl Decoder {
    pub(super) async fn decode(&self, bytes: Vec<u8>) -> Result<Batch, BatchDecodeError> {
        if bytes.len() <= IN_PLACE_BYTES_MAX {
            return wire::decode(&bytes);
        }
        let (done, decoded) = oneshot::channel();
        let decode = move || wire::decode(&bytes);
        let job: Job = Box::new(move || drop(done.send(catch_unwind(decode))));
        // If the thread could not be spawned, decode inline, which only costs memory.
        if let Err(refused) = self.jobs.get_or_init(start_thread).send(job).await {
            refused.0();
        }
        match decoded.await {
            Ok(Ok(decoded)) => decoded,
            Ok(Err(panic)) => resume_unwind(panic),
            Err(gone) => resume_unwind(Box::new(gone)),
        }
    }
}

fn start_thread() -> mpsc::Sender<Job> {
    let (sender, mut jobs) = mpsc::channel::<Job>(1);
    let work = move || {
        while let Some(job) = jobs.blocking_recv() {
            job();
        }
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "its panics continue in the session, which is supervised"
    )]
    let _ = thread::Builder::new().name("decoder".into()).spawn(work);
    sender
}
