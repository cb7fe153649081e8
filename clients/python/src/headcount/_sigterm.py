"""Holds SIGTERM while its default action would kill the process, and tells whether a handler of ours would run.

The handler is an integer that equals `SIG_DFL`, so the module `signal` shows it as `SIG_DFL`. A program that looks at
the previous handler, chains to it or restores it therefore does what it would do without a client. No program gets a
reference to the handler, so its finalizer announces that it has been replaced.

Invariant: only the default action is ever replaced, and `is_covered` is true only while the handler is installed.
"""

from __future__ import annotations

# Unlike `signal`, it converts no handler to an enum.
import _signal  # type: ignore[import-not-found]
import contextlib
import functools
import os
import re
import sys
import threading
import time
import weakref
from collections.abc import Callable
from signal import SIGTERM
from typing import Any

from . import _process, _uwsgi

# The address of the function that has a signal. Unlike `getsignal`, it shows a handler that C code has installed.
_getsig: Callable[[int], int]
try:
    import ctypes

    _getsig = ctypes.PYFUNCTYPE(ctypes.c_size_t, ctypes.c_int)(("PyOS_getsig", ctypes.pythonapi))
except (ImportError, AttributeError):
    # A constant for each signal, so that such a handler goes unnoticed.
    _getsig = int

# How long other threads wait for the end of the process. It exceeds the time that the handler may take.
HALT_MAX_S = 10

# Whether memory is a safe place for an item: the handler is installed, and the exit hooks will run.
is_covered = False

_pid = os.getpid()
_is_wanted = False
# What `_getsig` returned when the handler was installed.
_installed = 0
# Whether a signal has come that does not end PID 1. SIGKILL follows.
_awaits_kill = False
# The thread that runs the handler, and until when the others wait.
_halt: tuple[int, float] | None = None
_foreign: weakref.ref[Any] | None = None
# The threads that block the signal while they fork.
_forking: set[int] = set()
_hooks: dict[str, Callable[[], None]] = {}


class _Handler(int):
    def __call__(self, number: int, frame: object) -> None:
        global _awaits_kill, _halt, is_covered
        if _halt:
            return
        is_covered = False
        # The kernel drops a signal that would kill PID 1.
        if os.getpid() == 1:
            _awaits_kill = True
            _hooks["ignored"]()
            return
        _halt = threading.get_ident(), time.monotonic() + HALT_MAX_S
        try:
            _hooks["fatal"]()
        finally:
            _signal.signal(SIGTERM, _signal.SIG_DFL)
            os.kill(os.getpid(), SIGTERM)

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_finalizing():
            _notice_change()


def set_hooks(*, fatal: Callable[[], None], ignored: Callable[[], None], replaced: Callable[[], None]) -> None:
    """Name the work for a signal that ends the process, for one that PID 1 ignores, and for the loss of the handler."""
    _hooks.update(fatal=fatal, ignored=ignored, replaced=replaced)


def cover() -> bool:
    """Install the handler if that is possible, and return `is_covered`."""
    global _is_wanted, is_covered
    if _halt:
        return False
    _is_wanted = True
    current = _signal.getsignal(SIGTERM)
    if type(current) is _Handler:
        return is_covered
    is_covered = False
    if current != _signal.SIG_DFL:
        _watch(current)
    elif is_main_thread() and _may_install(_pid):
        _install()
    return is_covered


def release() -> None:
    """Give the signal back. Any handler in Python delays it until the main thread returns from a call into C."""
    global _is_wanted, is_covered
    _is_wanted = is_covered = False
    if type(_signal.getsignal(SIGTERM)) is _Handler and _getsig(SIGTERM) == _installed:
        # Only the main thread can.
        with contextlib.suppress(ValueError):
            _signal.signal(SIGTERM, _signal.SIG_DFL)


def is_main_thread() -> bool:
    return threading.get_ident() == threading.main_thread().ident


def halt_if_dying() -> None:
    """Keep a thread from going on while the handler delivers. Without the handler, it would be dead already."""
    if _halt and _halt[0] != threading.get_ident():
        time.sleep(max(0, _halt[1] - time.monotonic()))


def notice_fork() -> None:
    """A child gets the handler only once it uses a client."""
    global _pid, _awaits_kill, _halt
    if _pid != os.getpid():
        _pid, _awaits_kill, _halt = os.getpid(), False, None
        release()


def _install() -> None:
    global _installed, is_covered
    # Raised in a subinterpreter.
    with contextlib.suppress(ValueError):
        _signal.signal(SIGTERM, _Handler(_signal.SIG_DFL))
        _installed = _getsig(SIGTERM)
        is_covered = not (_awaits_kill or _process.is_forked())


@functools.lru_cache(1)
def _may_install(pid: int) -> bool:
    """Python knows nothing of a handler that C code has installed since its start, but Linux does."""
    if os.name != "posix" or _uwsgi.IS_HOST:
        return False
    try:
        with open("/proc/self/status", "rb") as status:
            masks = re.findall(rb"^Sig(?:Ign|Cgt):\s*([0-9a-f]+)", status.read(), re.M)
    except OSError:
        return True
    return not any(int(mask, 16) >> (SIGTERM - 1) & 1 for mask in masks)


def _watch(handler: object) -> None:
    """Learn when a program's handler is freed. uvicorn restores `SIG_DFL`, and only then raises the signal again."""
    global _foreign
    if _foreign is None or _foreign() is not handler:
        with contextlib.suppress(TypeError):
            _foreign = weakref.ref(handler, lambda _: _notice_change())


def _notice_change() -> None:
    _may_install.cache_clear()
    if _is_wanted and not (_halt or sys.is_finalizing()) and _pid == os.getpid() and not cover():
        _hooks["replaced"]()


def _before_fork() -> None:
    """Python forgets a signal that reaches a child before its hooks have run, so that child would never end."""
    if type(_signal.getsignal(SIGTERM)) is _Handler:
        if SIGTERM not in _signal.pthread_sigmask(_signal.SIG_BLOCK, [SIGTERM]):
            _forking.add(threading.get_ident())


def _after_fork() -> None:
    notice_fork()
    if threading.get_ident() in _forking:
        _forking.discard(threading.get_ident())
        _signal.pthread_sigmask(_signal.SIG_UNBLOCK, [SIGTERM])


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork)
