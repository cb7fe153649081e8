"""What a read must ask for to include all posts of a client."""

from __future__ import annotations

import threading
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
        # The highest sequence of each partition.
        self._sequences: dict[bytes, int] = {}
        self.reset_lock()

    def reset_lock(self) -> None:
        """After a fork, a thread of the parent may hold the old one."""
        self._lock = threading.RLock()

    def record(self, token: str) -> None:
        """Take the token of a write. Those of concurrent writes may come in any order."""
        try:
            data = urlsafe_b64decode(token + "==")
        except ValueError:
            data = b""
        epoch = data[:HEADER_BYTES] if data.startswith(VERSION) else None
        sequences = {
            data[at : at + 2]: int.from_bytes(data[at + 2 : at + ENTRY_BYTES], "little")
            for at in range(HEADER_BYTES, len(data) - CHECKSUM_BYTES, ENTRY_BYTES)
        }
        with self._lock:
            if self.params and (epoch is None or epoch != self._epoch):
                self._has_other_epochs = True
            self._epoch = epoch
            for partition, sequence in sequences.items():
                self._sequences[partition] = max(sequence, self._sequences.get(partition, 0))
            covers = not self._has_other_epochs and sequences == self._sequences
            self.params = {"after": token} if covers else {"after": token, "consistency": "strong"}
