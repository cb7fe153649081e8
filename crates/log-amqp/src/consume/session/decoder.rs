//! Decodes the deliveries of one counter, the large ones on a thread of their own.
//!
//! Invariant: the memory of large batches comes from one thread, however many workers the runtime
//! has. glibc keeps freed memory in the arena of the thread that allocated it, and a session moves
//! between workers, so each of their arenas would grow to the size of a backlog's batches.

use std::panic::{catch_unwind, resume_unwind};
use std::sync::OnceLock;
use std::thread;

use tokio::sync::{mpsc, oneshot};

use headcount_log::wire::{self, BatchDecodeError};
use headcount_model::{Batch, Partition};

/// Deliveries up to this size are decoded in place: 2 MiB for the default prefetch.
const IN_PLACE_BYTES_MAX: usize = 32 * 1024;

type Job = Box<dyn FnOnce() + Send>;

/// See the module documentation. The thread starts with the first large delivery, and ends with
/// this value.
#[derive(Default)]
pub(super) struct Decoder {
    jobs: OnceLock<mpsc::Sender<Job>>,
}

impl Decoder {
    pub(super) async fn decode(
        &self,
        partition: Partition,
        bytes: Vec<u8>,
    ) -> Result<Batch, BatchDecodeError> {
        if bytes.len() <= IN_PLACE_BYTES_MAX {
            return wire::decode_of(partition, &bytes);
        }
        let (done, decoded) = oneshot::channel();
        let decode = move || wire::decode_of(partition, &bytes);
        let job: Job = Box::new(move || drop(done.send(catch_unwind(decode))));
        // If the system has refused the thread, that costs only memory.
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
