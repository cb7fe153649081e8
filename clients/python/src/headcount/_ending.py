"""What the clients of a process do at SIGTERM, and at the very end of an exit.

The signal may interrupt the main thread while it holds any lock. So other threads do the work, and the handler waits
for them only for a limited time.

Invariant: a fatal signal is delayed by at most `DELIVERY_MAX_S` and `KEEPING_MAX_S`, for all clients together.
"""

from __future__ import annotations

import _thread
import atexit
import contextlib
import sys
import time
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from . import _rounds, _sigterm
from ._reservations import last_settlements, settle_open
from ._sender import Sender

# Docker kills 10 s after SIGTERM.
DELIVERY_MAX_S = 5
# For writing the rest to a spool, and logging it.
KEEPING_MAX_S = 3


def begin() -> None:
    """Prepare for SIGTERM, because there is a new client."""
    _sigterm.notice_fork()
    _sigterm.cover()


def end() -> None:
    """Leave SIGTERM alone if no client needs it any more."""
    if _sigterm.is_main_thread() and all(sender.is_finished() for sender in _senders()):
        _sigterm.release()
        # Another thread may have created a client meanwhile.
        _save_all()


def _senders() -> list[Sender]:
    return [it for it in _rounds.of_this_process() if isinstance(it, Sender)]


def _rescue_all() -> None:
    until = time.monotonic() + DELIVERY_MAX_S
    rescues = [sender.rescue(last_settlements(sender)) for sender in _senders()]
    try:
        _run((partial(it.deliver, until) for it in rescues), until)
    finally:
        for keep in _run((it.keep for it in rescues), time.monotonic() + KEEPING_MAX_S):
            keep()


def _save_all() -> None:
    for sender in _senders():
        sender.save()


def _at_exit() -> None:
    try:
        # A daemon thread or a suspended generator never leaves its block.
        settle_open()
    finally:
        # Ctrl-C may have ended the wait for the last round.
        _save_all()


def _save_and_hurry_all() -> None:
    for sender in _senders():
        sender.save()
        sender.hurry()


def _run(works: Iterable[Callable[[], None]], until: float) -> list[Callable[[], None]]:
    """Wait for works that run at once. Return those that got no thread."""

    def run(work: Callable[[], None], done: _thread.LockType) -> None:
        try:
            work()
        finally:
            done.release()

    locks, unstarted = [], []
    for work in works:
        done = _native("allocate_lock")()
        done.acquire()
        try:
            _native("start_new_thread")(run, (work, done))
            locks.append(done)
        except RuntimeError:
            unstarted.append(work)
    for done in locks:
        done.acquire(timeout=max(0, until - time.monotonic()))
    return unstarted


def _native(name: str) -> Any:
    """With gevent, the handler may run in the hub, which cannot wait for a greenlet."""
    with contextlib.suppress(KeyError):
        return sys.modules["gevent.monkey"].get_original("_thread", name)
    return getattr(_thread, name)


_sigterm.set_hooks(fatal=_rescue_all, ignored=_save_and_hurry_all, replaced=_save_all)
atexit.register(_at_exit)
