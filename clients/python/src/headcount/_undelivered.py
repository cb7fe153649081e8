"""An index by tenant of the readings that a client has taken, and on which the service has given no verdict yet.

Invariant: a reading is here only after the queue or the spool has taken it, so forgetting one here loses nothing.
"""

from __future__ import annotations

import math
import threading
from collections import OrderedDict
from collections.abc import Iterable
from concurrent.futures import Future
from itertools import islice

from ._rows import EncodedReading, Row


class UndeliveredReadings:
    def __init__(self) -> None:
        # Reentrant, so that a signal handler can close the client.
        self.lock = threading.RLock()
        # The number of the latest reading.
        self.serial = 0
        # By tenant, the post of a spend that is on its way.
        self.posts: dict[str, Future[None]] = {}
        # The readings with their numbers, oldest first. The key is the JSON, which a spool leaves unchanged.
        self._by_tenant: OrderedDict[str, dict[str, tuple[int, Row]]] = OrderedDict()
        self._size = 0

    def add(self, row: Row, size_max: float = math.inf) -> None:
        """The lock is held. At `size_max` readings, the tenant that has waited longest is forgotten."""
        if type(reading := row[2]) is not EncodedReading:
            return
        if self._size >= size_max:
            self.discard(next(iter(self._by_tenant), ""))
        own = self._by_tenant.setdefault(row[0], {})
        if reading.line not in own:
            self.serial += 1
            self._size += 1
            own[reading.line] = self.serial, row

    def has(self, tenant: str, serial: int) -> bool:
        """Return whether a tenant has a reading up to this number."""
        return tenant in self._by_tenant and any(it <= serial for it, _ in self._oldest(tenant, 1))

    def oldest(self, tenant: str, count: int) -> list[Row]:
        return [row for _, row in self._oldest(tenant, count)]

    def remove(self, rows: Iterable[Row]) -> None:
        if not self._by_tenant:
            return
        with self.lock:
            for tenant, _, reading in rows:
                if type(reading) is EncodedReading and (own := self._by_tenant.get(tenant)):
                    self._size -= own.pop(reading.line, None) is not None
                    if not own:
                        self.discard(tenant)

    def remove_up_to(self, serial: int) -> None:
        with self.lock:
            for own in list(self._by_tenant.values()):
                self.remove(row for it, row in list(own.values()) if it <= serial)

    def discard(self, tenant: str) -> None:
        with self.lock:
            self._size -= len(self._by_tenant.pop(tenant, ()))

    def _oldest(self, tenant: str, count: int) -> list[tuple[int, Row]]:
        with self.lock:
            return list(islice(self._by_tenant.get(tenant, {}).values(), count))
