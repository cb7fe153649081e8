"""A spool's folder, which processes share without locks. docs/internals/spool.md describes it.

All append to one open file. Whoever delivers renames it first, which seals it, and reads it afterwards. An append
counts only if the file still has its name after the write, and is repeated otherwise.

Invariant: so the reader of a sealed file sees every record that counts, and may delete the file once those are settled.
Nothing depends on whether another process is alive, except that a journal's files are left to their writer.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import logging
import os
import re
import stat
import sys
import time
import weakref
from collections.abc import Iterator
from typing import NamedTuple

from . import _records
from ._log import log
from ._rows import EncodedReading, Row
from ._types import SpoolError

if sys.platform != "win32":
    import fcntl

VERSION = 1
MANIFEST = "spool.json"
# The size at which a file is sealed. A delivery holds one file in memory.
FILE_BYTES_MAX = 1024 * 1024
# How often a step is repeated because another process came between.
RACES_MAX = 100
# How long a file is left to the client that named it, unless somebody flushes.
CLAIM_S = 5
# The age at which a temporary file is taken for that of a dead process.
TEMPORARY_AGE_MAX_S = 60
# The kind of the items that are forbidden to some keys begins with this. The tags of those keys follow.
FORBIDDEN = "refused.for"
# The most keys that such a kind names. The name of a file has at most 255 bytes.
TAGS_MAX = 20
# The kind, and unless the file is open, the Unix milliseconds at which it was named and by whom.
FILE_NAME = re.compile(
    r"(items|readings|refused|refused\.readings|refused\.for(?:-[0-9a-f]{8})+|temporary)"
    r"\.(?:open|(\d+)-([0-9a-f]+)-\d+)"
)

Kind = str
# The kinds that are added to, each with that of its refused records. Readings have files of their own, which a client
# without readings leaves alone: it would take their records for events.
REFUSED: dict[Kind, Kind] = {"items": "refused", "readings": "refused.readings"}


class Content(NamedTuple):
    name: str
    rows: list[Row]
    damaged: int = 0
    inode: int = 0
    size: int = 0


class OpenFile:
    """It closes with its last reference, so no thread or signal handler can close it under another."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        # Handlers of `atexit` may still add.
        weakref.finalize(self, os.close, self.fd).atexit = False
        status = os.fstat(self.fd)
        self.inode, self.size = status.st_ino, status.st_size
        # The size up to which it needs no look at the other files, of which only the open ones grow.
        self.size_max = 0

    def append(self, records: bytes) -> bool:
        """Return whether they count. After a short write, the next attempt raises its cause."""
        is_whole = os.write(self.fd, records) == len(records)
        try:
            status = os.stat(self.path)
        except FileNotFoundError:
            return False
        self.size = status.st_size
        return is_whole and status.st_ino == self.inode


class Spool:
    def __init__(self, folder: str | os.PathLike[str], urls: list[str], bytes_max: int) -> None:
        if not os.fspath(folder):
            raise ValueError("spool must name a folder")
        if re.match(r"[A-Za-z][A-Za-z0-9+.-]+:/", os.fspath(folder)):
            raise SpoolError("spool must name a folder on this machine, not a URL")
        if os.name != "posix":
            raise SpoolError("a spool needs a POSIX system, which can rename open files; leave out the option")
        self.folder = os.path.abspath(folder)
        self._urls = sorted(set(urls))
        self._bytes_max = bytes_max
        self._synced: set[tuple[str, int, int]] = set()
        self.reset()
        with self.explained():
            self.bind()

    def reset(self) -> None:
        """Become another client, as after a fork."""
        self._owner = os.urandom(8).hex()
        self._serials = itertools.count()
        self._files: dict[Kind, OpenFile] = {}

    def bind(self) -> None:
        """Create the spool if it is missing. Raise unless it has this version and these URLs."""
        path = self._path(MANIFEST)
        if not os.path.exists(path):
            self._create()
        urls = read_urls(self.folder)
        if urls != self._urls:
            raise SpoolError(
                f"the spool {self.folder} belongs to {', '.join(urls)}, not to {', '.join(self._urls)}; "
                f"use another folder or, if the same service has moved, stop the old clients and delete {path}"
            )

    def add(self, row: Row) -> None:
        record = _records.encode(row)
        kind = kind_of(row)
        try:
            file = self._files.get(kind)
            if file and file.size + len(record) <= file.size_max and file.append(record):
                return
            for _ in range(RACES_MAX):
                file = self._files[kind] = self._open(kind, record)
                if file.append(record):
                    return
        except OSError as error:
            raise self._explain(error) from error
        raise self._contended()

    def hold(self, kind: Kind, records: bytes) -> OpenFile:
        """Write a file that other clients leave alone for as long as it is open, although its name is a sealed one."""
        if sum(status.st_size for _, status in self._statuses()) + len(records) > self._bytes_max:
            raise SpoolError(f"the spool {self.folder} is full at {self._bytes_max} bytes")
        for _ in range(RACES_MAX):
            file = OpenFile(temporary := self._path(self._new_name("temporary")))
            try:
                # Without locks, other clients deliver these items too.
                with contextlib.suppress(OSError):
                    fcntl.flock(file.fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                # After a short write, the second one raises the cause.
                if file.append(records) or file.append(records):
                    file.path = self._path(self._new_name(kind))
                    with contextlib.suppress(FileNotFoundError):
                        os.rename(temporary, file.path)
                        return file
            finally:
                _remove(temporary)
        raise self._contended()

    def set_aside(self, kind: Kind, rows: list[Row]) -> None:
        """Append refused items to a file of their own, durably."""
        records = b"".join(map(_records.encode, rows))
        for _ in range(RACES_MAX):
            file = OpenFile(self._path(f"{kind}.open"))
            if file.append(records):
                os.fsync(file.fd)
                sync_path(self.folder)
                if file.size >= FILE_BYTES_MAX:
                    self.seal(kind)
                return
        raise self._contended()

    def set_aside_whole(self, kind: Kind, name: str) -> None:
        """Make a sealed file one of refused items, which needs no space. Its other items must be settled."""
        with contextlib.suppress(FileNotFoundError):
            os.rename(self._path(name), self._path(self._new_name(kind)))

    def seal(self, kind: Kind) -> None:
        with contextlib.suppress(FileNotFoundError):
            os.rename(self._path(f"{kind}.open"), self._path(self._new_name(kind)))
        # A descriptor would keep the disk space of a deleted file.
        self._files = {}

    def sealed(self, kind: Kind, claim_s: float = 0) -> list[str]:
        """List the sealed files, without those that other clients hold, or have named in the last `claim_s` s."""
        now = time.time()
        names = [
            name[0]
            for name in self._names()
            if name[1] == kind and name[2] and (name[3] == self._owner or abs(now - int(name[2]) / 1000) >= claim_s)
        ]
        return [name for name in names if not self._is_held(name)]

    def has_items_for(self, tag: str) -> bool:
        """Return whether any file has records that a key may try, and that no other client holds."""
        return any(not (is_forbidden_to(name, tag) or self._is_held(name)) for name, _ in self.ages())

    def forbidden_kinds(self) -> list[Kind]:
        return sorted({name[1] for name in self._names() if name[1].startswith(FORBIDDEN)})

    def ages(self) -> list[tuple[str, float]]:
        """List the files that have records, with the seconds since their last write. The oldest is first."""
        now = time.time()
        files = [(name, now - it.st_mtime) for name, it in self._statuses() if it.st_size]
        return sorted((it for it in files if not it[0].startswith("temporary")), key=lambda it: -it[1])

    def has_held(self) -> bool:
        return any(self._is_held(name) for name, _ in self.ages())

    def has_refused(self) -> bool:
        return any(name[1].startswith("refused") for name in self._names())

    def read(self, name: str, bytes_max: int = -1) -> Content:
        """A file that another client has deleted reads as empty."""
        try:
            with open(self._path(name), "rb") as file:
                data = file.read(bytes_max)
                return Content(name, *_records.decode(data), os.fstat(file.fileno()).st_ino, len(data))
        except FileNotFoundError:
            return Content(name, [])

    def is_current(self, content: Content) -> bool:
        """Return whether nobody has taken items out of the file since it was read. They must not come back."""
        try:
            status = os.stat(self._path(content.name))
        except FileNotFoundError:
            return False
        return status.st_ino == content.inode and status.st_size >= content.size

    def reduce(self, content: Content, rows: list[Row]) -> bool:
        """Leave only these items in a sealed file. Return False if another client came between."""
        if rows:
            with self._temporary(b"".join(map(_records.encode, rows))) as temporary:
                if not self.is_current(content):
                    return False
                try:
                    os.rename(temporary, self._path(content.name))
                except FileNotFoundError:
                    return False
        else:
            _remove(self._path(content.name))
        if content.damaged:
            log(logging.WARNING, f"skipped {content.damaged} torn or damaged record(s) in {self._path(content.name)}")
        return True

    def discard(self, tenant: str) -> None:
        """Remove a tenant's items from all files, durably."""
        self.bind()
        for kind in (*REFUSED, *REFUSED.values(), *self.forbidden_kinds()):
            self.seal(kind)
            for name in self.sealed(kind):
                if not any(self._try_to_discard(name, tenant) for _ in range(RACES_MAX)):
                    raise self._contended()
        self.sweep(0)
        with contextlib.suppress(FileNotFoundError):
            sync_path(self.folder)

    def remove_if_empty(self) -> None:
        if os.listdir(self.folder) == [MANIFEST]:
            _remove(self._path(MANIFEST))
            try:
                os.rmdir(self.folder)
            except FileNotFoundError:
                pass
            except OSError:
                # A writer came between.
                self.bind()

    def sweep(self, age_s: float = TEMPORARY_AGE_MAX_S) -> None:
        """Delete temporary files. Their items are still in the files that they were to replace."""
        for name in self._names():
            if name[1] == "temporary" and abs(time.time() - int(name[2] or 0) / 1000) >= age_s:
                _remove(self._path(name[0]))

    def sync(self) -> None:
        """Make what is in the spool now survive a power failure."""
        files = {(name, status.st_ino, status.st_size) for name, status in self._statuses()}
        for name, _, _ in files - self._synced:
            with contextlib.suppress(FileNotFoundError):
                sync_path(self._path(name))
        if files != self._synced:
            sync_path(self.folder)
        self._synced = files

    @contextlib.contextmanager
    def explained(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise self._explain(error) from error

    def _explain(self, error: OSError) -> SpoolError:
        return SpoolError(f"cannot use the spool {self.folder}: {error}; check its owner and the free space")

    def _contended(self) -> SpoolError:
        return SpoolError(f"the files in {self.folder} keep changing; a spool needs a local file system")

    def _create(self) -> None:
        os.makedirs(self.folder, 0o700, exist_ok=True)
        # A folder that serves others too keeps its mode, as does a volume of another owner. The files are private.
        if not os.listdir(self.folder) and not os.stat(self.folder).st_mode & stat.S_ISVTX:
            with contextlib.suppress(PermissionError):
                os.chmod(self.folder, 0o700)
        with self._temporary(json.dumps({"version": VERSION, "urls": self._urls}).encode() + b"\n") as temporary:
            # Unlike a rename, a link lets the first of several creators win.
            with contextlib.suppress(FileExistsError, FileNotFoundError):
                os.link(temporary, self._path(MANIFEST))
        sync_path(self.folder)

    def _open(self, kind: Kind, record: bytes) -> OpenFile:
        self.bind()
        file = OpenFile(self._path(f"{kind}.open"))
        if file.size >= FILE_BYTES_MAX:
            self.seal(kind)
            file = OpenFile(file.path)
        room = self._bytes_max - sum(status.st_size for _, status in self._statuses() if status.st_ino != file.inode)
        file.size_max = min(room, FILE_BYTES_MAX)
        if file.size + len(record) > room:
            raise SpoolError(
                f"the spool {self.folder} is full at {self._bytes_max} bytes, so the item was not added; "
                "flush() tells why its items are not delivered, and spool_max_bytes sets the limit"
            )
        return file

    def _try_to_discard(self, name: str, tenant: str) -> bool:
        content = self.read(name)
        rows = [row for row in content.rows if row[0] != tenant]
        # A damaged record may be the tenant's.
        return (len(rows) == len(content.rows) and not content.damaged) or self.reduce(content, rows)

    @contextlib.contextmanager
    def _temporary(self, data: bytes) -> Iterator[str]:
        path = self._path(self._new_name("temporary"))
        try:
            with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
                file.write(data)
                file.flush()
                os.fsync(file.fileno())
            yield path
        finally:
            _remove(path)

    def _is_held(self, name: str) -> bool:
        try:
            with open(self._path(name), "rb", buffering=0) as file:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    def _names(self) -> list[re.Match[str]]:
        try:
            return [match for name in os.listdir(self.folder) if (match := FILE_NAME.fullmatch(name))]
        except FileNotFoundError:
            return []

    def _statuses(self) -> Iterator[tuple[str, os.stat_result]]:
        for name in self._names():
            with contextlib.suppress(FileNotFoundError):
                yield name[0], os.stat(self._path(name[0]))

    def _new_name(self, kind: Kind) -> str:
        return f"{kind}.{time.time_ns() // 1_000_000}-{self._owner}-{next(self._serials)}"

    def _path(self, name: str) -> str:
        return os.path.join(self.folder, name)


def kind_of(row: Row) -> Kind:
    return "readings" if type(row[2]) is EncodedReading else "items"


def forbidden_kind(kind: Kind, tag: str) -> Kind:
    """Return the kind that items get when one more key is refused for them."""
    return "-".join([FORBIDDEN, *[*kind.split("-")[1:], tag][-TAGS_MAX:]])


def is_forbidden_to(kind_or_name: str, tag: str) -> bool:
    return kind_or_name.startswith(FORBIDDEN) and tag in kind_or_name.split(".")[1].split("-")


def read_urls(folder: str) -> list[str]:
    """Return the URLs that a spool belongs to. Raise unless it has this version."""
    path = os.path.join(folder, MANIFEST)
    try:
        with open(path, "rb") as file:
            manifest = json.load(file)
        version = manifest["version"]
        if version == VERSION:
            return sorted(map(str, manifest["urls"]))
    except FileNotFoundError:
        raise SpoolError(f"{folder} is no spool, because it has no {MANIFEST}") from None
    except (ValueError, LookupError, TypeError):
        raise SpoolError(f"{path} is damaged; if the spool is for these URLs, delete that file") from None
    raise SpoolError(
        f"the spool {folder} has version {version}, and this client knows only {VERSION}; "
        "upgrade the client, or use another folder"
    )


def _remove(path: str) -> None:
    with contextlib.suppress(FileNotFoundError):
        os.unlink(path)


def sync_path(path: str) -> None:
    fd = os.open(path, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)
