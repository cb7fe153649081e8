"""Delivers a tenant's readings before its spend is sent.

The spend posts them itself, because the sender may be held up by a silent URL or by other tenants' backlog. Concurrent
spends of a tenant share one post. The sender posts the readings again later, and reports those that are refused.

Invariant: a spend waits only for readings that were added before it began, so a busy tenant cannot starve it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from concurrent import futures

from ._deadline import Deadline
from ._delivery import accept_receipt, posting
from ._rounds import promise
from ._rows import Row
from ._sender import Sender
from ._transport import Transport
from ._types import DeadlineError, RequestError

# The most readings in one post of a spend.
READINGS_PER_POST_MAX = 1000
# How long a spend relies on the posts of other spends, which may hang. It keeps half of its deadline in any case.
SHARING_MAX_S = 1.0


class CatchUp:
    """Both ways to wait raise `RequestError` or `DeadlineError` if a reading is left without a verdict."""

    def __init__(self, transport: Transport, sender: Sender, tenant: str, deadline: Deadline) -> None:
        self._transport = transport
        self._sender = sender
        self._tenant = tenant
        self._deadline = deadline
        self._readings = transport.undelivered
        self._serial = self._readings.serial
        self._sharing = Deadline(min(SHARING_MAX_S, deadline.seconds / 2))

    def wait(self) -> None:
        try:
            while self._is_behind():
                with self._turn() as turn:
                    if isinstance(turn, futures.Future):
                        with contextlib.suppress(DeadlineError):
                            futures.wait([turn], self._sharing.cap())
                    elif turn:
                        with posting(self._transport, turn) as request:
                            receipt = self._transport.request(**request, is_urgent=True, deadline=self._deadline)
                        accept_receipt(self._transport, turn, request, receipt)
        except RequestError as error:
            with self._sifting(error):
                self._sender.drain(self._deadline)

    async def async_wait(self) -> None:
        try:
            while self._is_behind():
                with self._turn() as turn:
                    if isinstance(turn, futures.Future):
                        with contextlib.suppress(DeadlineError):
                            await self._sharing.bound(asyncio.wrap_future(turn))
                    elif turn:
                        with posting(self._transport, turn) as request:
                            post = self._transport.arequest(**request, is_urgent=True, deadline=self._deadline)
                            receipt = await self._deadline.bound(post)
                        accept_receipt(self._transport, turn, request, receipt)
        except RequestError as error:
            with self._sifting(error):
                await self._deadline.bound(self._sender.adrain(self._deadline))

    def _is_behind(self) -> bool:
        return self._readings.has(self._tenant, self._serial)

    @contextlib.contextmanager
    def _turn(self) -> Iterator[futures.Future[None] | list[Row]]:
        """Yield another spend's post to wait for, or else the readings to post."""
        posts = self._readings.posts
        own = promise()
        try:
            first = posts.setdefault(self._tenant, own)
            if first is own or self._sharing.is_within(0):
                posts[self._tenant] = own
                yield self._readings.oldest(self._tenant, min(self._sender.batch_size, READINGS_PER_POST_MAX))
            else:
                yield first
        finally:
            if posts.get(self._tenant) is own:
                posts.pop(self._tenant, None)
            own.set_result(None)

    @contextlib.contextmanager
    def _sifting(self, error: RequestError) -> Iterator[None]:
        """Surround a round of the sender, which finds the readings that a post was refused for."""
        if not error.retryable and (error.foreign or error.status in (403, 413)):
            with contextlib.suppress(DeadlineError):
                yield
            if not self._is_behind():
                return
        raise error
