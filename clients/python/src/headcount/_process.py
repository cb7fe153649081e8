"""The threads of senders, and the end of the process that waits for them.

A sender's thread is a daemon: a child of a fork in C believes that its parent's threads still run, and at its exit
would wait for any other kind for ever. Once the interpreter shuts down, each gets a guard that is no daemon. So the
exit waits for the last round, also in a child of `multiprocessing`, which skips `atexit`.

Invariant: a process waits only for threads that it has started itself.
"""

from __future__ import annotations

import atexit
import os
import threading
from collections.abc import Callable

THREAD_NAME = "headcount"
# Linux's PF_FORKNOEXEC, and the place of the flags among the fields that follow the name in /proc/PID/stat.
FORKED_FLAG, FLAGS_FIELD = 0x40, 6

_importer = os.getpid()
# The running threads, each with the id of its process.
_threads: dict[threading.Thread, int] = {}
_fork_locks: dict[int, threading.RLock] = {}
_at_shutdown: list[Callable[[], None]] = []
_is_shutting_down = False
# Whether the main thread stays alive while the exit waits.
_ignores_main = False


def start(work: Callable[[], None]) -> None:
    """Run work that the exit waits for. Raises `RuntimeError` if there can be no more threads."""

    def run() -> None:
        try:
            work()
        finally:
            _threads.pop(thread, None)

    needs_guard = not _is_shutting_down
    thread = threading.Thread(target=run, name=THREAD_NAME, daemon=needs_guard)
    _threads[thread] = os.getpid()
    try:
        thread.start()
    except RuntimeError:
        del _threads[thread]
        raise
    if needs_guard and _is_shutting_down:
        _guard(thread)


def fork_lock() -> threading.RLock:
    """Return a lock that no thread of a parent can have held."""
    return _fork_locks.setdefault(os.getpid(), threading.RLock())


def at_shutdown(hook: Callable[[], None]) -> None:
    """Call a hook before the exit waits for threads."""
    _at_shutdown.append(hook)


def is_shutting_down() -> bool:
    return _is_shutting_down


def is_forked() -> bool:
    """Return whether this is the child of a fork, which usually ends with `os._exit`."""
    if os.getpid() != _importer:
        return True
    # RQ imports a job's module only in the child.
    try:
        with open("/proc/self/stat", "rb") as stat:
            return bool(int(stat.read().rpartition(b")")[2].split()[FLAGS_FIELD]) & FORKED_FLAG)
    except (OSError, ValueError, IndexError):
        return False


def has_ended() -> bool:
    """Return whether only senders keep the interpreter from exiting."""
    main = threading.main_thread()
    if not _ignores_main and main.is_alive():
        return False
    return all(it is main or it.daemon or it.name == THREAD_NAME for it in threading.enumerate())


def _guard(thread: threading.Thread) -> None:
    global _ignores_main
    try:
        threading.Thread(target=thread.join, name=THREAD_NAME, daemon=False).start()
    except RuntimeError:
        # Python 3.12 starts no thread now. Other threads may wait for this one, so it must not wait for them.
        _ignores_main = True
        if has_ended():
            thread.join()
        else:
            atexit.register(thread.join)


def _shut_down() -> None:
    global _is_shutting_down, _ignores_main
    _is_shutting_down = True
    # A host in C may end the interpreter from any thread.
    _ignores_main = threading.get_ident() != threading.main_thread().ident
    for thread, pid in _threads.copy().items():
        if pid == os.getpid() and thread.daemon and thread.is_alive():
            _guard(thread)
    for hook in _at_shutdown:
        hook()


def _after_fork() -> None:
    global _ignores_main
    _ignores_main = False


try:
    # The hook of `concurrent.futures`. No public one runs before the exit waits for threads.
    threading._register_atexit(_shut_down)  # type: ignore[attr-defined]
except (AttributeError, RuntimeError):
    _is_shutting_down = True
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
