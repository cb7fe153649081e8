"""A copy, in the default spool, of items that a client has in memory.

The client delivers from memory, so its reads keep their tokens. Other clients leave the files alone until the journal
is released, or its process ends.

Invariant: a file is deleted only after its replacement is written, also if a signal handler interrupts a call.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Iterator, Sequence

from . import _records
from ._default_spool import DefaultSpool
from ._rows import Row
from ._spool import FILE_BYTES_MAX, REFUSED, Kind, OpenFile, kind_of, sync_path
from ._types import RequestError, SpoolError


class Journal:
    """Its methods raise `SpoolError` if no default spool can be written."""

    def __init__(self, default: DefaultSpool, is_refused: bool = False) -> None:
        self._default = default
        self._is_refused = is_refused
        self._files: list[OpenFile] = []
        self._latest: dict[Kind, OpenFile] = {}

    def has_files(self) -> bool:
        return bool(self._files)

    def add(self, row: Row) -> None:
        self._append(kind_of(row), _records.encode(row))

    def extend(self, rows: Sequence[Row]) -> None:
        for kind in REFUSED:
            for records in _chunks(row for row in rows if kind_of(row) == kind):
                self._append(kind, records)

    def replace(self, rows: list[Row]) -> None:
        old, self._latest = list(self._files), {}
        try:
            self.extend(rows)
        except SpoolError:
            # Attempts must not pile up on a disk that is nearly full.
            self._latest = {}
            self._delete([it for it in self._files if it not in old])
            raise
        self._delete(old)

    def clear(self) -> None:
        self.replace([])

    def sync(self) -> None:
        """Make the files survive a power failure, if the disk allows it."""
        with contextlib.suppress(OSError):
            for file in self._files:
                os.fsync(file.fd)
            for folder in self._folders():
                sync_path(folder)

    def release(self) -> None:
        """Leave the files to other clients, or after a fork to the parent."""
        self._files, self._latest = [], {}

    def note(self, count: int, error: RequestError) -> str:
        return (
            f"{count} item(s) not delivered yet, but kept in the spool {' and '.join(self._folders())}, "
            f"which the next client of this service delivers: {error}"
        )

    def _folders(self) -> list[str]:
        return sorted({os.path.dirname(file.path) for file in self._files})

    def _append(self, kind: Kind, records: bytes) -> None:
        file = self._latest.get(kind)
        try:
            if file and file.size + len(records) <= FILE_BYTES_MAX and file.append(records):
                return
        except OSError:
            # The other folder may have space, and otherwise the new file raises the cause.
            pass
        file = self._default.write(lambda spool: spool.hold(REFUSED[kind] if self._is_refused else kind, records))
        self._files.append(file)
        self._latest[kind] = file

    def _delete(self, files: list[OpenFile]) -> None:
        for file in files:
            # A file that stays is delivered again, and its items count once.
            with contextlib.suppress(OSError):
                os.unlink(file.path)
        self._files = [it for it in self._files if it not in files]


def _chunks(rows: Iterable[Row]) -> Iterator[bytes]:
    chunk = bytearray()
    for record in map(_records.encode, rows):
        if chunk and len(chunk) + len(record) > FILE_BYTES_MAX:
            yield bytes(chunk)
            chunk.clear()
        chunk += record
    if chunk:
        yield bytes(chunk)
