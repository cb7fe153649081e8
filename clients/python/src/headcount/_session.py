"""What a read must ask for to include all posts of a client."""

from __future__ import annotations

from base64 import urlsafe_b64decode

VERSION = b"\x01"
HEADER_BYTES = 17
ENTRY_BYTES = 10
CHECKSUM_BYTES = 4


class Session:
    """A token names one run (epoch) of one coordinator and the partitions of its post, and a read takes one token.

    So reads are strong whenever the latest token does not cover all earlier ones.
    """

    def __init__(self) -> None:
        self.params: dict[str, str] = {}
        self._epoch: bytes | None = None
        self._has_other_epochs = False
        self._partitions: set[bytes] = set()

    def record(self, token: str) -> None:
        """Take the token of a post that began after all earlier ones had ended."""
        try:
            data = urlsafe_b64decode(token + "==")
        except ValueError:
            data = b""
        epoch = data[:HEADER_BYTES] if data.startswith(VERSION) else None
        if self.params and (epoch is None or epoch != self._epoch):
            self._has_other_epochs = True
        self._epoch = epoch
        partitions = {data[at : at + 2] for at in range(HEADER_BYTES, len(data) - CHECKSUM_BYTES, ENTRY_BYTES)}
        self._partitions |= partitions
        covers = not self._has_other_epochs and partitions == self._partitions
        self.params = {"after": token} if covers else {"after": token, "consistency": "strong"}
