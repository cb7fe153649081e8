"""What a client must know of uWSGI, which loads an application and then forks its workers in C.

It forks whoever holds the interpreter's lock. If a thread of ours did, the worker would hang before its first request.

Invariant: so the process that forks has no sender in the background. Its workers deliver what it has left.
"""

from __future__ import annotations

import mmap
import os
import sys
from collections.abc import Callable
from typing import Any


def _find() -> Any:
    """uWSGI makes its module before it loads the application. A stub for tests has a file."""
    module = sys.modules.get("uwsgi")
    return module if hasattr(module, "worker_id") and not getattr(module, "__file__", None) else None


_api = _find()
IS_HOST = _api is not None


def will_fork() -> bool:
    # Mules and spoolers have no worker id either.
    return IS_HOST and _api.worker_id() == 0 and _api.masterpid() in (0, os.getpid())


def at_worker_start(hook: Callable[[], None]) -> None:
    """Add to uWSGI's only hook. The application may replace it later, so nothing may depend on it alone."""
    earlier = getattr(_api, "post_fork_hook", None)

    def both() -> None:
        hook()
        if earlier:
            earlier()

    _api.post_fork_hook = both


class Handover:
    """Lets the first worker take over a queue, so that those that replace it days later do not send it again.

    If two take it at once, its items still count once.
    """

    def __init__(self) -> None:
        self._is_taken = mmap.mmap(-1, 1) if will_fork() else None

    def is_taken(self) -> bool:
        return bool(self._is_taken and self._is_taken[0])

    def take(self) -> bool:
        if self._is_taken is None or self.is_taken() or _api.worker_id() == 0:
            return False
        self._is_taken[0] = 1
        return True
