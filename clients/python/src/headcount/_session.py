"""What a client knows of its service: its id, and what a read must ask for to include all writes of the client."""

from __future__ import annotations

import re
import threading
from typing import Any

from ._types import InexactError, RequestError

# The length of all tokens with their commas. Proxies limit headers and URLs to about 8 KiB.
TOKENS_CHARS_MAX = 4000
SERVICE_ID = re.compile("[0-9a-f]{32}")


class Session:
    """Tokens are opaque. One is dropped only once the service has merged it into another, or reads are strong."""

    def __init__(self) -> None:
        # The latest is last.
        self._tokens: list[str] = []
        self._needs_strong = False
        # The service for which undelivered items are spooled.
        self.service: str | None = None
        self.reset_lock()

    def reset_lock(self) -> None:
        """After a fork, a thread of the parent may hold the old one."""
        self._lock = threading.RLock()

    def params(self) -> dict[str, Any]:
        """Return the parameters of a read."""
        with self._lock:
            return {"after": self._tokens, "consistency": "strong"} if self._needs_strong else {"after": self._tokens}

    def headers(self) -> dict[str, str]:
        """Return the headers with which a write asks to have the tokens merged with its own."""
        with self._lock:
            return {"Headcount-After": ",".join(self._tokens)} if self._tokens and not self._needs_strong else {}

    def record(self, headers: dict[str, str], answer: dict[str, Any]) -> None:
        """Take the answer to a write with these headers. Those to concurrent writes may come in any order."""
        fresh = answer.get("after") or [answer["token"]]
        replaced = headers.get("Headcount-After", "").split(",") if answer.get("after") else []
        with self._lock:
            self._tokens = [token for token in self._tokens if token not in replaced and token not in fresh] + fresh
            if self._needs_strong or len(",".join(self._tokens)) > TOKENS_CHARS_MAX:
                self.fall_back()

    def note_service(self, id: str, is_success: bool) -> None:
        """Take the id in a response. A stranger that refuses the client during an outage must not inherit its items."""
        if id != self.service and (is_success or not self.service) and SERVICE_ID.fullmatch(id):
            self.service = id

    def fall_back(self) -> None:
        """Go over to strong reads with the latest token."""
        with self._lock:
            self._needs_strong = True
            self._tokens = self._tokens[-1:]


def with_one_token(params: dict[str, Any], error: RequestError | InexactError) -> dict[str, Any]:
    """Return the parameters with which to repeat a read that failed, or raise if its tokens cannot be the cause.

    A restored service lacks old tokens.
    """
    if len(params["after"]) < 2 or (isinstance(error, RequestError) and error.status != 400):
        raise error
    return {"after": params["after"][-1], "consistency": "strong"}
