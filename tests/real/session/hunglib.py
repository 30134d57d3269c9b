"""Mounts that never respond, like a dead NFS server. Needs root and a writable /dev/fuse."""

import ctypes
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager

CLONE_NEWNS = 0x20000
MS_PRIVATE_RECURSIVE = 0x44000
MNT_DETACH = 2
LIBC = ctypes.CDLL(None, use_errno=True)


def _check(result: int, operation: str) -> None:
    if result != 0:
        sys.exit(f"cannot {operation}: {os.strerror(ctypes.get_errno())}")


def enter_mount_namespace() -> None:
    """Moves this process into a private mount namespace. Call it before starting a thread, or any process that must see the mounts."""
    _check(LIBC.unshare(CLONE_NEWNS), "create a mount namespace")
    _check(LIBC.mount(None, b"/", None, MS_PRIVATE_RECURSIVE, None), "make mounts private")


@contextmanager
def hung(path: str) -> Iterator[None]:
    """Mounts a FUSE file system without a daemon over the directory `path`. Every access blocks, and fails when the block ends."""
    device = os.open("/dev/fuse", os.O_RDWR)
    try:
        options = f"fd={device},rootmode=40000,user_id=0,group_id=0".encode()
        _check(LIBC.mount(b"hung", path.encode(), b"fuse.hung", 0, options), f"mount {path}")
    except BaseException:
        os.close(device)
        raise
    try:
        yield
    finally:
        os.close(device)
        _check(LIBC.umount2(path.encode(), MNT_DETACH), f"unmount {path}")
