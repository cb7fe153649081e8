"""Delivers what earlier clients have left in the default spool.

Invariant: inherited items fail no call, and a call waits for them only while the service responds. They have their own
thread and connections, and their troubles are logged.
"""

from __future__ import annotations

import contextlib
import logging
import os
import time
from collections.abc import Callable

from ._deadline import Deadline
from ._default_spool import DefaultSpool, key_tag
from ._delivery import probe
from ._log import log
from ._pass import REFUSED_RETRY_S, Pass
from ._rounds import NEVER, Outcome, Rounds
from ._transport import BACKOFF_MAX_S, PROBLEM_PREFIX, Transport, is_astray
from ._types import DeadlineError, DeliveryError, Failure, RequestError, SpoolError

# How often a client that delivers looks for items. In a rolling restart, they appear after it was created.
LOOK_S = 60
# How long the service may take for the empty post that precedes a folder's items.
PROBE_MAX_S = 3
OTHER_SERVICE = PROBLEM_PREFIX + "other-service"


class Heir(Rounds):
    def __init__(self, transport: Transport, batch_size: int, default: DefaultSpool, own_folder: str | None) -> None:
        self._batch_size = batch_size
        self._default = default
        self._own_folder = own_folder
        self._tag = key_tag(transport)
        self._looked_at = time.monotonic()
        # The folders that are not for the service that answered, each with that service and the time of a retry.
        self._declined: dict[str, tuple[str | None, float]] = {}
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

    def discard(self, tenant: str) -> None:
        for folder in self._default.of_this_service():
            if folder != self._own_folder:
                with (spool := self._default.open(folder)).explained():
                    spool.discard(tenant)

    def _folders_to_try(self) -> list[str]:
        folders = (it for it in self._default.existing() if it != self._own_folder and not self._is_declined(it))
        return list(filter(self._has_items, folders))

    def _is_declined(self, folder: str) -> bool:
        service, until = self._declined.get(folder, (None, 0))
        return service == self._transport.session.service and time.monotonic() < until

    def _has_items(self, folder: str) -> bool:
        try:
            return self._default.open(folder).has_items_for(self._tag)
        except (OSError, SpoolError):
            # The round logs why, unless another client has removed the folder.
            return os.path.exists(folder)

    def _has_leftovers(self) -> bool:
        return not self._closed and bool(self._folders_to_try())

    def _needs_round(self) -> bool:
        return self._rounds_begun == self._rounds_ended and bool(self._folders_to_try())

    def _take(self) -> Callable[[], Outcome]:
        return self._deliver

    def _deliver(self) -> Outcome:
        """No outcome has an error, because a flush would wait for the pause that follows one."""
        outcomes = []
        for folder in self._folders_to_try():
            try:
                outcomes.append(self._deliver_folder(folder))
            except Exception as error:  # Callers wait for this round, whatever went wrong.
                if not os.path.exists(folder):
                    continue
                is_outage = isinstance(error, DeadlineError) or (isinstance(error, RequestError) and error.retryable)
                note = f"items of an earlier client are not delivered yet, but kept in the spool {folder}: {error}"
                due = time.monotonic() + (BACKOFF_MAX_S if is_outage else REFUSED_RETRY_S)
                outcomes.append(Outcome(note=note, due=due))
                if isinstance(error, RequestError) and error.type == OTHER_SERVICE:
                    self._declined[folder] = self._transport.session.service, due
                if is_outage:
                    break
        self._default.remove_empty()
        outcome = min(outcomes, key=lambda it: it.due, default=Outcome())
        return outcome._replace(due=NEVER) if self._closed else outcome

    def _deliver_folder(self, folder: str) -> Outcome:
        spool, service = self._default.open(folder), self._default.service_of(folder)
        this = Pass(spool, self._transport, self._batch_size, _log_invalid, service)
        try:
            self._probe(service)
            this.run()
        except Exception:
            with contextlib.suppress(OSError):
                spool.sync()
            raise
        return Outcome(note=note, due=time.monotonic() + REFUSED_RETRY_S) if (note := this.note()) else Outcome()

    def _probe(self, service: str | None) -> None:
        """Raise if the service is down or another one, or if the key may not write."""
        try:
            probe(self._transport, "/items", service, Deadline(PROBE_MAX_S))
        except RequestError as error:
            # A proxy may pass only the paths that the items need.
            if not is_astray(error):
                raise


def _log_invalid(failures: list[Failure]) -> None:
    if failures:
        log(logging.ERROR, f"of an earlier client, {DeliveryError(failures)}", failures=failures)
