//! Reads a file or a pipe without ever blocking for long.
//!
//! Invariant: interrupted input ends with an error, not with EOF, because the last line may hold a
//! truncated id.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::sync::atomic::Ordering;
use std::time::Duration;

use headcount_import::FileReadError;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, ioctl_fionread};

use super::Load;

/// The longest wait on a pipe before checking the clock and the stop flag again.
const TICK: Duration = Duration::from_millis(50);

pub(super) struct Polled<'a> {
    file: &'a File,
    is_regular: bool,
    load: &'a Load,
    /// Called before each wait.
    tick: &'a dyn Fn() -> Result<(), FileReadError>,
    /// After a stop, the bytes still to drain from the pipe. The writer considers them delivered.
    left: Option<u64>,
    is_inside_line: bool,
}

impl<'a> Polled<'a> {
    pub(super) fn new(
        file: &'a File,
        is_regular: bool,
        load: &'a Load,
        tick: &'a dyn Fn() -> Result<(), FileReadError>,
    ) -> Self {
        Self {
            file,
            is_regular,
            load,
            tick,
            left: None,
            is_inside_line: false,
        }
    }

    fn is_stopped(&self) -> bool {
        self.load.stop.load(Ordering::Relaxed)
    }

    /// Waits until a read will not block.
    fn wait(&mut self) -> Result<(), FileReadError> {
        let limit = Timespec {
            tv_sec: 0,
            tv_nsec: TICK.subsec_nanos().into(),
        };
        while !self.is_stopped() {
            (self.tick)()?;
            let ready = poll(&mut [PollFd::new(self.file, PollFlags::IN)], Some(&limit));
            if !matches!(ready, Ok(0) | Err(Errno::INTR)) {
                return Ok(());
            }
        }
        let left = self
            .left
            .get_or_insert_with(|| ioctl_fionread(self.file).unwrap_or(0));
        if self.is_regular || *left == 0 {
            Err(FileReadError::Stopped)
        } else {
            Ok(())
        }
    }
}

impl Read for Polled<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = loop {
            self.wait().map_err(io::Error::other)?;
            match self.file.read(into) {
                Err(error)
                    if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
                read => break read?,
            }
        };
        if read == 0 && self.is_inside_line && !self.is_regular {
            // Ctrl-C kills the writer too, and the pipe may end before the signal is seen here.
            std::thread::sleep(2 * TICK);
            if self.is_stopped() {
                return Err(io::Error::other(FileReadError::Stopped));
            }
        }
        self.is_inside_line = into[..read].last().is_some_and(|byte| *byte != b'\n');
        self.left = self.left.map(|left| left.saturating_sub(read as u64));
        self.load.report.progress.inc(read as u64);
        Ok(read)
    }
}
