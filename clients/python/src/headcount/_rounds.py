"""The thread that delivers in rounds, and the calls that wait for it. Subclasses hold the items.

The thread runs only while there is work, and the exit waits for its last round. Every call first looks at the process
id, because a host that forks in C runs none of Python's hooks.

Invariant: whoever holds the lock calls no `Thread`, logger or socket. A lock from before gevent's patching does not
tell greenlets apart, so it is safe only because they never switch while it is held.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import threading
import time
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import NamedTuple

from . import _process, _sigterm, _uwsgi
from ._deadline import NO_DEADLINE, Deadline
from ._log import Throttle
from ._rows import Topic
from ._transport import Transport, iter_backoffs
from ._types import Failure, HeadcountError, RequestError

# How soon a sender that waits notices that the program is ending.
EXIT_POLL_S = 0.1
NEVER = math.inf

Condition = Callable[[], bool]


class Outcome(NamedTuple):
    """What a round has left."""

    # What ended the round early.
    error: HeadcountError | None = None
    # Some of the items that are kept, and a sentence on where and why.
    kept: Sequence[Failure] = ()
    note: str = ""
    # The topics whose answers lack items that were refused and are kept.
    refused: Collection[Topic] = ()
    # When the next round is due, if nothing is added.
    due: float = NEVER


@dataclass
class _Flush:
    # The first round that has all of its items.
    round: int
    deadline: float
    outcome: Outcome | None = None


class Rounds(ABC):
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._closed = False
        self.reset()
        self._pid = os.getpid()
        _all[weakref.ref(self, _forget)] = None

    def reset(self) -> None:
        """Start empty. After a fork the parent delivers what was queued, and may have held the lock."""
        self._transport.reset()
        # Reentrant, so that a signal handler can flush. With two locks, the handler could take them in the wrong order.
        self._lock = self._transport.undelivered.lock
        self._changed = threading.Condition(self._lock)
        self._thread: int | None = None
        self._is_exiting = False
        # The next round begins when it is due, but not before the pause after an error is over.
        self._due: float = NEVER
        self._paused_until = 0.0
        self._backoffs = iter_backoffs()
        self._rounds_begun = self._rounds_ended = 0
        self._round_end = promise()
        self._flushes: list[_Flush] = []
        self._kept_log = Throttle()

    def notice_fork(self) -> None:
        if self._pid == os.getpid():
            return
        with _process.fork_lock():
            if self._pid == os.getpid():
                return
            _sigterm.notice_fork()
            self.reset()
            # Last, because other threads then go on without the lock.
            self._pid = os.getpid()
        if _uwsgi.IS_HOST:
            self.resume()

    def resume(self) -> None:
        """Deliver what another process has left to this one."""
        self.notice_fork()
        if self._has_leftovers():
            with self._lock:
                self._due = 0
                self._changed.notify_all()
            if self._thread is None:
                self._start()

    def hurry(self) -> None:
        """Begin the next round now, if one is planned."""
        with self._lock:
            if self._due < NEVER:
                self._due = 0
                self._changed.notify_all()

    @abstractmethod
    def _has_leftovers(self) -> bool:
        """Return whether items wait that no `add` of this process has scheduled."""

    @abstractmethod
    def _needs_round(self) -> bool:
        """Return whether a flush needs more than the round that is running. The lock is held."""

    @abstractmethod
    def _take(self) -> Callable[[], Outcome]:
        """Begin a round, and return its work, which must not raise. The lock is held."""

    def wait(self, is_over: Condition, deadline: Deadline = NO_DEADLINE) -> None:
        while True:
            with self._lock:
                if self._thread == threading.get_ident() and not is_over():
                    raise RuntimeError("a log handler cannot wait for the client whose line it handles")
                self._changed.wait_for(lambda: is_over() or self._lacks_thread(), deadline.cap())
                if is_over():
                    return
            if self._lacks_thread():
                self._start(deadline)

    async def async_wait(self, is_over: Condition, deadline: Deadline = NO_DEADLINE) -> None:
        while True:
            with self._lock:
                if is_over():
                    return
                round_end = None if self._lacks_thread() else self._round_end
            if round_end:
                await asyncio.wrap_future(round_end)
            else:
                deadline.cap()
                self._start(deadline)

    def drain(self, deadline: Deadline = NO_DEADLINE, retry_for: float | None = None) -> Outcome | None:
        """Wait until everything added so far has been tried, and leave the failures to a flush."""
        self.notice_fork()
        with self._hurrying(retry_for) as flush:
            self.wait(lambda: flush.outcome is not None, deadline)
        return flush.outcome

    async def adrain(self, deadline: Deadline = NO_DEADLINE, retry_for: float | None = None) -> Outcome | None:
        self.notice_fork()
        with self._hurrying(retry_for) as flush:
            await self.async_wait(lambda: flush.outcome is not None, deadline)
        return flush.outcome

    def close(self) -> None:
        """Take no more items. The connections close after the last round."""
        self.notice_fork()
        with self._lock:
            self._closed = True
        self._close_if_idle()

    def _close_if_idle(self) -> None:
        with self._lock:
            pools = self._transport.detach() if self._closed and self._thread is None else []
        for pool in pools:
            pool.close()

    @contextlib.contextmanager
    def _hurrying(self, retry_for: float | None) -> Iterator[_Flush]:
        retry_for = self._transport.retry_for if retry_for is None else retry_for
        with self._lock:
            flush = _Flush(self._rounds_begun, time.monotonic() + retry_for)
            if self._needs_round():
                flush.round += 1
                self._due = 0
                self._changed.notify_all()
            if flush.round > self._rounds_ended:
                self._flushes.append(flush)
            else:
                flush.outcome = Outcome()
        try:
            yield flush
        finally:
            # Callers that have left must neither pile up during an outage, nor hold up the exit.
            if flush.outcome is None:
                with self._lock:
                    self._flushes = [it for it in self._flushes if it is not flush]

    def _lacks_thread(self) -> bool:
        return self._thread is None and self._due < NEVER

    def _start(self, waiter: Deadline | None = None) -> None:
        """Get a round going. A caller that waits for it gives its deadline."""
        is_hurried = waiter is not None and waiter.is_set
        if _will_fork() and not is_hurried:
            if waiter is not None:
                self._send(is_borrowed=True)
            return
        # In a handler of `atexit` nobody would wait for a thread, and newer versions of Python refuse to start one.
        if is_hurried or (threading.current_thread().is_alive() and not _process.has_ended()):
            with contextlib.suppress(RuntimeError):
                _process.start(self._send)
                return
        self._is_exiting = True
        self._send(is_borrowed=True)

    def _send(self, is_borrowed: bool = False) -> None:
        # Only the thread claims its role, so an interrupt in `_start` leaves neither two senders nor none.
        with self._lock:
            if not self._lacks_thread():
                return
            self._thread = threading.get_ident()
        # With gevent this thread is a greenlet, which a child inherits. It must leave the child's state alone.
        pid = os.getpid()
        while work := self._begin_round(pid, is_borrowed):
            outcome = work()
            if os.getpid() != pid:
                return
            if outcome.note:
                self._kept_log.warn(outcome.note)
            if not self._end_round(outcome):
                self._close_if_idle()
                return

    def _begin_round(self, pid: int, is_borrowed: bool) -> Callable[[], Outcome] | None:
        while True:
            _sigterm.halt_if_dying()
            # Outside the lock, because gevent switches greenlets in `is_alive`.
            is_exiting = (is_borrowed and not _will_fork()) or _process.has_ended()
            if os.getpid() != pid:
                return None
            with self._lock:
                self._is_exiting = is_exiting
                wait = max(self._due, self._paused_until) - time.monotonic()
                if wait <= 0 or (is_exiting and not self._flushes):
                    self._due = NEVER
                    self._rounds_begun += 1
                    return self._take()
                self._changed.wait(min(wait, EXIT_POLL_S))

    def _end_round(self, outcome: Outcome) -> bool:
        """Wake those who wait, and return whether this thread goes on."""
        with self._lock:
            self._rounds_ended += 1
            if outcome.error:
                self._paused_until = max(time.monotonic() + next(self._backoffs), self._transport.ready_at())
            else:
                self._paused_until, self._backoffs = 0, iter_backoffs()
            may_pass = isinstance(outcome.error, RequestError) and outcome.error.retryable
            for flush in self._flushes:
                if flush.round <= self._rounds_ended and not (may_pass and self._paused_until <= flush.deadline):
                    flush.outcome = outcome
            self._flushes = [flush for flush in self._flushes if flush.outcome is None]
            self._due = 0 if self._flushes else min(self._due, outcome.due)
            # Daemon threads that keep calling must not keep this one, and so the process, alive. They send themselves.
            if self._due == NEVER or self._is_exiting or _will_fork():
                self._thread = None
            self._changed.notify_all()
            self._round_end.set_result(None)
            self._round_end = promise()
            return self._thread is not None


def _will_fork() -> bool:
    return _uwsgi.will_fork() and not _process.is_shutting_down()


def promise() -> Future[None]:
    """Return a future that one cancelled waiter cannot cancel for the others."""
    future: Future[None] = Future()
    future.set_running_or_notify_cancel()
    return future


def _alive() -> list[Rounds]:
    return [it for reference in list(_all) if (it := reference())]


def _forget(reference: weakref.ref[Rounds]) -> None:
    _all.pop(reference, None)


def of_this_process() -> list[Rounds]:
    """Leave out those that still have a parent's items, after a fork in C."""
    return [it for it in _alive() if it._pid == os.getpid()]


def _after_fork() -> None:
    for rounds in _alive():
        rounds.notice_fork()


def _resume_all() -> None:
    for rounds in _alive():
        rounds.resume()


# Unlike a `WeakSet`, this can be copied while another thread creates a client.
_all: dict[weakref.ref[Rounds], None] = {}
if _uwsgi.IS_HOST:
    _uwsgi.at_worker_start(_resume_all)
    _process.at_shutdown(_resume_all)
elif hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
