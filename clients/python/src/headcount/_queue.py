"""The items that wait, and the thread that posts them.

The thread runs only while there are items, and is no daemon. So the interpreter waits for them at exit, also in a
child of `multiprocessing`, which skips `atexit`.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import threading
import time
import traceback
import weakref
from concurrent.futures import Future

from ._delivery import Row, deliver, fail
from ._transport import Transport
from ._types import DeliveryError, Failure, RequestError

# How soon a batch that waits to fill notices that the program is ending.
EXIT_POLL_S = 0.1
THREAD_NAME = "headcount"

log = logging.getLogger("headcount")


class Queue:
    def __init__(self, transport: Transport, batch_size: int, max_age: float, max_pending: int) -> None:
        self._transport = transport
        self._batch_size = min(batch_size, max_pending)
        self._max_age = max_age
        self._max_pending = max_pending
        self._closed = False
        self.reset()
        _queues.add(self)

    def reset(self) -> None:
        """Start empty. After a fork the parent delivers what was queued, and may have held the lock."""
        self._transport.session.reset_lock()
        # Reentrant, so that a signal handler can flush.
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._rows: list[Row] = []
        self._due = 0.0
        self._has_sender = False
        self._is_exiting = False
        self._logging_thread: int | None = None
        # How many items the thread has taken and has settled, and up to which one a flush waits.
        self._taken = self._settled = self._flushed = 0
        self._progress = _promise()
        self._failures: list[Failure] = []
        self._last_report: DeliveryError | None = None

    def offer(self, row: Row) -> int:
        """Queue an item and return 0, or return the number of settled items at which there is room."""
        with self._lock:
            if self._closed:
                raise RuntimeError("the client is closed")
            if len(self._failures) >= self._max_pending:
                self._failures += fail([row], RequestError("not sent, after too many failures"))
                self._report(None)
            if self._taken + len(self._rows) - self._settled >= self._max_pending:
                return self._settled + 1
            # A daemon thread that keeps adding must not keep the sender, and so the process, alive.
            if self._is_exiting and self._has_sender:
                return self._settled + 1
            if not self._rows:
                self._due = time.monotonic() + self._max_age
            self._rows.append(row)
            if not self._has_sender:
                self._start()
            elif len(self._rows) == self._batch_size:
                self._changed.notify_all()
        return 0

    def wait(self, settled: int) -> None:
        if self._logging_thread == threading.get_ident():
            raise RuntimeError("a log handler cannot wait for the client whose failure it handles")
        with self._lock:
            self._changed.wait_for(lambda: self._settled >= settled)

    async def async_wait(self, settled: int) -> None:
        while True:
            with self._lock:
                if self._settled >= settled:
                    return
                progress = self._progress
            await asyncio.wrap_future(progress)

    def drain(self) -> None:
        """Wait until everything added so far has settled, and leave the failures to a flush."""
        self.wait(self._hurry())

    async def adrain(self) -> None:
        await self.async_wait(self._hurry())

    def flush(self) -> None:
        known = self._last_report
        self.drain()
        self._report(known)

    async def aflush(self) -> None:
        known = self._last_report
        await self.adrain()
        self._report(known)

    def check_open(self) -> None:
        if self._closed:
            raise RuntimeError("the client is closed")

    def close(self) -> None:
        """Take no more items. The connections close when the last one has settled."""
        with self._lock:
            self._closed = True
            if not self._has_sender:
                self._transport.close()

    def _hurry(self) -> int:
        with self._lock:
            added = self._flushed = self._taken + len(self._rows)
            if self._rows and not self._has_sender:
                self._start()
            self._changed.notify_all()
            return added

    def _report(self, known: DeliveryError | None) -> None:
        with self._lock:
            if self._failures:
                self._last_report, self._failures = DeliveryError(self._failures), []
            # Also if a concurrent call has collected the failures: they may be this caller's.
            if self._last_report and self._last_report is not known:
                raise DeliveryError(self._last_report.failures)

    def _start(self) -> None:
        # In a handler of `atexit` nobody would wait for a thread, and newer versions of Python refuse to start one.
        if threading.current_thread().is_alive() and not _program_has_ended():
            try:
                threading.Thread(target=self._send, name=THREAD_NAME, daemon=False).start()
            except RuntimeError:
                pass
            else:
                self._changed.wait_for(lambda: self._has_sender or not self._rows)
                return
        self._due = 0
        self._send()

    def _send(self) -> None:
        # Only the thread claims its role, so an interrupt in `_start` leaves neither two senders nor none.
        with self._lock:
            if self._has_sender or not self._rows:
                return
            self._has_sender = True
            self._changed.notify_all()
        # With gevent this thread is a greenlet, which a child inherits. It must leave the child's queue alone.
        pid = os.getpid()
        while rows := self._take(pid):
            try:
                failures = deliver(self._transport, rows, self._batch_size)
            except Exception as error:  # Callers wait for these items, whatever went wrong.
                failures = fail(rows, RequestError(repr(error)))
            if os.getpid() != pid:
                return
            if failures:
                self._log(failures)
            with self._lock:
                self._failures += failures
                self._settled += len(rows)
                self._changed.notify_all()
                self._progress.set_result(None)
                self._progress = _promise()
                if not self._rows:
                    self._has_sender = False
                    if self._closed:
                        self._transport.close()
                    return

    def _log(self, failures: list[Failure]) -> None:
        """There may never be another flush to raise them."""
        self._logging_thread = threading.get_ident()
        try:
            log.error("headcount: %s", DeliveryError(failures), extra={"failures": failures})
        except Exception:  # A faulty handler must not end the sender.
            with contextlib.suppress(OSError, ValueError):
                traceback.print_exc()
        finally:
            self._logging_thread = None

    def _take(self, pid: int) -> list[Row]:
        with self._lock:
            while (
                len(self._rows) < self._batch_size
                and self._flushed <= self._settled
                and (wait := self._due - time.monotonic()) > 0
                and threading.main_thread().is_alive()
            ):
                self._changed.wait(min(wait, EXIT_POLL_S))
                if os.getpid() != pid:
                    return []
            self._is_exiting = _program_has_ended()
            rows, self._rows = self._rows, []
            self._taken += len(rows)
            return rows


def _program_has_ended() -> bool:
    """Return whether only senders keep the interpreter from exiting. Then each `add` posts its own item."""
    main = threading.main_thread()
    if main.is_alive():
        return False
    return all(it is main or it.daemon or it.name == THREAD_NAME for it in threading.enumerate())


def _promise() -> Future[None]:
    """Return a future that one cancelled waiter cannot cancel for the others."""
    future: Future[None] = Future()
    future.set_running_or_notify_cancel()
    return future


def _after_fork() -> None:
    for queue in _queues:
        queue.reset()


_queues: weakref.WeakSet[Queue] = weakref.WeakSet()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
