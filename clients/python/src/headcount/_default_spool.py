"""Where a client leaves what it could not deliver, so that the next client of the same service finds it.

All languages derive the same folders. docs/internals/spool.md has the rule.

Invariant: no secret is written, and no folder is used that another user could have prepared.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import stat
import weakref
from collections.abc import Callable
from typing import TypeVar

from ._spool import MANIFEST, Spool, read_urls
from ._transport import Transport
from ._types import SpoolError

NAME_DIGITS = 32
TAG_DIGITS = 8
# A hash, and the id of the service if the writer knew it.
FOLDER_NAME = re.compile(r"[0-9a-f]{32}(\.[0-9a-f]{32})?")
# Short-lived clients in a long outage must not fill the disk.
BYTES_MAX = 2**30
# Another client may remove an empty folder under a writer.
ATTEMPTS_PER_FOLDER = 3

T = TypeVar("T")


class DefaultSpool:
    """It looks up the folders at each use, because a host may change its user after creating a client."""

    def __init__(self, transport: Transport) -> None:
        self._urls = sorted(set(transport.urls))
        self._session = transport.session
        self._keyless_name = name(self._urls, "")
        self._own_name = name(self._urls, transport.credential)
        self._opened: dict[str, Spool] = {}
        # Whether the folders of other keys belong to these URLs.
        self._has_urls: dict[str, bool] = {}
        weakref.finalize(self, _remove_empty, self._opened)

    def existing(self) -> list[str]:
        """List the folders that this client may deliver."""
        return _list(self._may_deliver, ignored=OSError)

    def service_of(self, folder: str) -> str | None:
        """Return the parameter `service` for the posts of a folder's items."""
        return _id_of(folder) or (None if os.path.basename(folder) == self._own_name else "keyed")

    def of_this_service(self) -> list[str]:
        return [folder for folder in self.existing() if self.service_of(folder) in (None, self._session.service)]

    def open(self, folder: str) -> Spool:
        spool = self._opened[folder] = Spool(folder, self._urls, BYTES_MAX)
        return spool

    def write(self, work: Callable[[Spool], T]) -> T:
        """Do work in the first folder in which it succeeds."""
        service = self._session.service
        causes = {}
        for root in _roots():
            folder = os.path.join(root, f"{self._keyless_name}.{service}" if service else self._own_name)
            for _ in range(ATTEMPTS_PER_FOLDER):
                try:
                    if root == _temporary_root():
                        _make_private(root)
                        _make_private(folder)
                    return work(self.open(folder))
                except (OSError, SpoolError) as error:
                    causes[root] = str(error)
        raise SpoolError("; ".join(causes.values()) or "a spool needs a POSIX system")

    def remove_empty(self) -> None:
        _remove_empty(self._opened)

    def _may_deliver(self, folder: str) -> bool:
        own = os.path.basename(folder)
        if own == self._own_name or own.startswith(f"{self._keyless_name}."):
            return True
        # Without an id, only a key tells production's items from a test's.
        if _id_of(folder) or self._keyless_name in (own, self._own_name):
            return False
        if folder not in self._has_urls:
            with contextlib.suppress(OSError, SpoolError):
                self._has_urls[folder] = read_urls(folder) == self._urls
        return self._has_urls.get(folder, False)


def name(urls: list[str], credential: str) -> str:
    text = "".join(f"{url}\n" for url in sorted(set(urls))) + credential
    return hashlib.sha256(text.encode()).hexdigest()[:NAME_DIGITS]


def key_tag(transport: Transport) -> str:
    """Return what stands for a client's key in the names of files."""
    return name(transport.urls, transport.credential)[:TAG_DIGITS]


def all_folders() -> list[str]:
    """List this user's default spools, of any service."""
    return _list(lambda folder: os.path.exists(os.path.join(folder, MANIFEST)), ignored=FileNotFoundError)


def _id_of(folder: str) -> str:
    return os.path.basename(folder)[NAME_DIGITS + 1 :]


def _list(is_wanted: Callable[[str], bool], ignored: type[OSError]) -> list[str]:
    folders = []
    for root in _roots():
        with contextlib.suppress(ignored, NotADirectoryError):
            paths = (os.path.join(root, it) for it in sorted(os.listdir(root)) if FOLDER_NAME.fullmatch(it))
            folders += [folder for folder in paths if is_wanted(folder) and _is_safe(root, folder)]
    return folders


def _remove_empty(opened: dict[str, Spool]) -> None:
    for folder in list(opened):
        with contextlib.suppress(KeyError, OSError, SpoolError):
            opened.pop(folder).remove_if_empty()


def _roots() -> list[str]:
    if os.name != "posix":
        return []
    states = (os.environ.get("XDG_STATE_HOME", ""), os.path.expanduser("~/.local/state"))
    return [*[os.path.join(it, "headcount") for it in states if os.path.isabs(it)][:1], _temporary_root()]


def _temporary_root() -> str:
    # `tempfile` would write a file to choose a folder, and may choose another one than Node.js and Rust do.
    return os.path.abspath(os.path.join(os.environ.get("TMPDIR") or "/tmp", f"headcount-{os.geteuid()}"))


def _is_safe(root: str, folder: str) -> bool:
    return root != _temporary_root() or (_is_private(root) and _is_private(folder))


def _make_private(folder: str) -> None:
    with contextlib.suppress(FileExistsError):
        os.mkdir(folder, 0o700)
    if not _is_private(folder):
        raise SpoolError(f"{folder} is not a folder of this user with mode 0700")


def _is_private(folder: str) -> bool:
    try:
        status = os.lstat(folder)
    except OSError:
        return False
    return stat.S_ISDIR(status.st_mode) and status.st_uid == os.geteuid() and status.st_mode & 0o777 == 0o700
