"""A FUSE file system with one file, whose daemon can stop responding while the file is open. Needs root and /dev/fuse."""

import ctypes
import errno
import os
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from real.session.hunglib import LIBC, MNT_DETACH

LOOKUP, GETATTR, OPEN, READ, STATFS, RELEASE, FLUSH, INIT = 1, 3, 14, 15, 17, 18, 25, 26
# FORGET, INTERRUPT and BATCH_FORGET.
WITHOUT_REPLY = (2, 36, 42)
ROOT_NODE, FILE_NODE = 1, 2
FOPEN_DIRECT_IO = 1
HEADER_BYTES = 40


class Share:
    """The daemon. Nothing is cached, so every access waits while `is_responding` is cleared."""

    def __init__(self, name: str, content: bytes) -> None:
        self.name, self.content = name.encode(), content
        self.is_responding = threading.Event()
        self.is_responding.set()

    def attributes(self, node: int) -> bytes:
        mode, size = (0o40755, 0) if node == ROOT_NODE else (0o100644, len(self.content))
        return struct.pack("6Q10I", node, size, size // 512 + 1, 0, 0, 0, 0, 0, 0, mode, 1, 0, 0, 0, 4096, 0)

    def reply(self, opcode: int, node: int, body: bytes) -> bytes | int:
        """Returns the body of the reply, or an error number."""
        if opcode == LOOKUP:
            is_found = body.rstrip(b"\0") == self.name
            return struct.pack("4Q2I", FILE_NODE, 0, 0, 0, 0, 0) + self.attributes(FILE_NODE) if is_found else errno.ENOENT
        if opcode == READ:
            _, offset, size = struct.unpack_from("QQI", body)
            return self.content[offset:offset + size]
        return {
            INIT: struct.pack("4I2HI", 7, 22, 0, 0, 0, 0, 4096),
            GETATTR: bytes(16) + self.attributes(node),
            OPEN: struct.pack("Q2I", 0, FOPEN_DIRECT_IO, 0),
            STATFS: bytes(80),
            FLUSH: b"",
            RELEASE: b"",
        }.get(opcode, errno.ENOSYS)

    def serve(self, device: int) -> None:
        """Replies until the file system is unmounted."""
        with suppress(OSError):
            while True:
                request = os.read(device, 1 << 20)
                _, opcode, unique, node = struct.unpack_from("IIQQ", request)
                self.is_responding.wait()
                if opcode in WITHOUT_REPLY:
                    continue
                reply = self.reply(opcode, node, request[HEADER_BYTES:])
                error, body = (-reply, b"") if isinstance(reply, int) else (0, reply)
                # The caller may have been killed meanwhile.
                with suppress(FileNotFoundError):
                    os.write(device, struct.pack("IiQ", 16 + len(body), error, unique) + body)


@contextmanager
def share(path: str, name: str, content: bytes) -> Iterator[Share]:
    """Mounts a directory with one read-only file at `path`."""
    device, daemon = os.open("/dev/fuse", os.O_RDWR), Share(name, content)
    options = f"fd={device},rootmode=40000,user_id=0,group_id=0".encode()
    if LIBC.mount(b"share", path.encode(), b"fuse.share", 0, options) != 0:
        raise OSError(ctypes.get_errno(), f"cannot mount {path}")
    threading.Thread(target=daemon.serve, args=(device,), daemon=True).start()
    try:
        yield daemon
    finally:
        daemon.is_responding.set()
        LIBC.umount2(path.encode(), MNT_DETACH)
