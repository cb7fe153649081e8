"""Delivers what earlier clients have left in the default spool.

Invariant: inherited items fail no call. They have their own thread and connections, and their troubles are logged.
"""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import Callable

from ._default_spool import DefaultSpool
from ._log import log
from ._pass import REFUSED_RETRY_S, Pass
from ._rounds import NEVER, Outcome, Rounds
from ._spool import Spool
from ._transport import Transport
from ._types import DeliveryError, Failure, HeadcountError, SpoolError

# How often a client that delivers looks for items. In a rolling restart, they appear after it was created.
LOOK_S = 60


class Heir(Rounds):
    def __init__(self, transport: Transport, batch_size: int, default: DefaultSpool, own_folder: str | None) -> None:
        self._batch_size = batch_size
        self._default = default
        self._own_folder = own_folder
        self._looked_at = time.monotonic()
        sibling = transport.sibling()
        # So that the client's reads include these items.
        sibling.session = transport.session
        super().__init__(sibling)

    def is_past_first_round(self) -> bool:
        """Return whether the leftovers that the client found at its creation have been tried."""
        return self._rounds_ended > 0 or (self._due == NEVER and self._thread is None)

    def look_now_and_then(self) -> None:
        if (now := time.monotonic()) >= self._looked_at + LOOK_S:
            self._looked_at = now
            self.resume()

    def has_items(self) -> bool:
        return any(map(self._has_items, self._folders()))

    def discard(self, tenant: str) -> None:
        for spool in map(self._default.open, filter(self._has_items, self._folders())):
            with spool.explained():
                spool.discard(tenant)

    def _folders(self) -> list[str]:
        return [it for it in self._default.existing() if it != self._own_folder]

    def _has_items(self, folder: str) -> bool:
        try:
            return self._default.open(folder).has_items()
        except (OSError, SpoolError):
            # The round logs why.
            return True

    def _has_leftovers(self) -> bool:
        return not self._closed and self.has_items()

    def _needs_round(self) -> bool:
        return self.has_items()

    def _take(self) -> Callable[[], Outcome]:
        return self._deliver

    def _deliver(self) -> Outcome:
        outcomes = [self._deliver_folder(folder) for folder in self._folders()]
        outcome = min(outcomes, key=lambda it: it.due, default=Outcome())
        return outcome._replace(due=NEVER) if self._closed else outcome

    def _deliver_folder(self, folder: str) -> Outcome:
        later = time.monotonic() + REFUSED_RETRY_S
        spool: Spool | None = None
        try:
            spool = self._default.open(folder)
            this = Pass(spool, self._transport, self._batch_size, _log_invalid)
            this.run()
        except Exception as cause:  # Callers wait for this round, whatever went wrong.
            error = cause.with_traceback(None) if isinstance(cause, HeadcountError) else SpoolError(repr(cause))
            if spool:
                with contextlib.suppress(OSError):
                    spool.sync()
            note = f"items of an earlier client are not delivered yet, but kept in the spool {folder}: {error}"
            return Outcome(error, note=note, due=later if isinstance(error, SpoolError) else 0)
        return Outcome(note=this.refusal_note(), due=later) if this.refused else Outcome()


def _log_invalid(failures: list[Failure]) -> None:
    if failures:
        log(logging.ERROR, f"of an earlier client, {DeliveryError(failures)}", failures=failures)
