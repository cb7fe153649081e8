"""Where a client leaves what it could not deliver, so that the next client of the same URLs and key finds it.

All languages derive the same folders. docs/internals/spool.md has the rule.

Invariant: no secret is written, and no folder is used that another user could have prepared.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import stat
from collections.abc import Callable
from typing import TypeVar

from ._spool import MANIFEST, Spool
from ._types import SpoolError

NAME_DIGITS = 32
# Short-lived clients in a long outage must not fill the disk.
BYTES_MAX = 2**30

T = TypeVar("T")


class DefaultSpool:
    """It looks up the folders at each use, because a host may change its user after creating a client."""

    def __init__(self, urls: list[str], credential: str) -> None:
        self._urls = urls
        self._name = name(urls, credential)

    def existing(self) -> list[str]:
        """List the folders in which a client has spooled."""
        return [folder for root in _roots() if _is_spool(root, folder := os.path.join(root, self._name))]

    def open(self, folder: str) -> Spool:
        return Spool(folder, self._urls, BYTES_MAX)

    def write(self, work: Callable[[Spool], T]) -> T:
        """Do work in the first folder in which it succeeds."""
        causes = []
        for root in _roots():
            folder = os.path.join(root, self._name)
            try:
                if root == _temporary_root():
                    _make_private(root)
                    _make_private(folder)
                return work(self.open(folder))
            except (OSError, SpoolError) as error:
                causes.append(str(error))
        raise SpoolError("; ".join(causes) or "a spool needs a POSIX system")


def name(urls: list[str], credential: str) -> str:
    text = "".join(f"{url}\n" for url in sorted(set(urls))) + credential
    return hashlib.sha256(text.encode()).hexdigest()[:NAME_DIGITS]


def all_folders() -> list[str]:
    """List this user's default spools, of any URLs and key."""
    folders = []
    for root in _roots():
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            names = sorted(it for it in os.listdir(root) if re.fullmatch(f"[0-9a-f]{{{NAME_DIGITS}}}", it))
            folders += [folder for it in names if _is_spool(root, folder := os.path.join(root, it))]
    return folders


def _roots() -> list[str]:
    if os.name != "posix":
        return []
    states = (os.environ.get("XDG_STATE_HOME", ""), os.path.expanduser("~/.local/state"))
    return [*[os.path.join(it, "headcount") for it in states if os.path.isabs(it)][:1], _temporary_root()]


def _temporary_root() -> str:
    # `tempfile` would write a file to choose a folder, and may choose another one than Node.js and Rust do.
    return os.path.abspath(os.path.join(os.environ.get("TMPDIR") or "/tmp", f"headcount-{os.geteuid()}"))


def _is_spool(root: str, folder: str) -> bool:
    if not os.path.exists(os.path.join(folder, MANIFEST)):
        return False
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
