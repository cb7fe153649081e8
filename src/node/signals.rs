//! Decides which part of the program handles SIGTERM and SIGINT.
//!
//! Invariant: both signals stop every command, also as a container's PID 1, for which Linux
//! discards any signal that has no handler.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Whether the running command handles the signals itself.
static IS_CLAIMED: AtomicBool = AtomicBool::new(false);

/// A signal that asks the process to stop.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StopSignal {
    Interrupt = 2,
    Terminate = 15,
}

impl StopSignal {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Interrupt => "SIGINT",
            Self::Terminate => "SIGTERM",
        }
    }
}

/// A receiver of SIGTERM and SIGINT.
pub(crate) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Receives the signals for a graceful shutdown. From now on, they do not end the process.
    pub(crate) fn claim() -> io::Result<Self> {
        let signals = Self::listen()?;
        // Only after listening, so that no signal falls between the two receivers.
        IS_CLAIMED.store(true, Ordering::SeqCst);
        Ok(signals)
    }

    fn listen() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    pub(crate) async fn recv(&mut self) -> StopSignal {
        tokio::select! {
            _ = self.terminate.recv() => StopSignal::Terminate,
            _ = self.interrupt.recv() => StopSignal::Interrupt,
        }
    }
}

/// Makes PID 1 exit at an unclaimed signal, with the status that a shell reports for a killed
/// process. Other processes keep the default action, by which a shell knows to abort its script.
pub(crate) fn exit_on_signal_if_init() -> io::Result<()> {
    if std::process::id() != 1 {
        return Ok(());
    }
    let mut signals = StopSignals::listen()?;
    #[expect(
        clippy::disallowed_methods,
        reason = "commands have no supervisor, and many of them block the main thread"
    )]
    tokio::spawn(async move {
        let signal = signals.recv().await;
        if !IS_CLAIMED.load(Ordering::SeqCst) {
            std::process::exit(128 + signal as i32);
        }
    });
    Ok(())
}
