"""A FUSE file system with the restrictions of network shares. It passes all else on to a local folder. Needs root.

The layouts are those of `linux/fuse.h`, version 7.31. A node's ID is a descriptor with O_PATH.
"""

import ctypes
import enum
import errno
import fcntl
import multiprocessing
import os
import struct
from collections.abc import Callable
from pathlib import Path

ROOT = 1
BIG_WRITES, POSIX_LOCKS, FLOCK_LOCKS = 1 << 5, 1 << 1, 1 << 10
SETS_MODE, SETS_SIZE, SETS_MODIFIED, MODIFIED_NOW = 1, 8, 32, 256
WRITE_BYTES = 1 << 17
HEADER = struct.Struct("2I2Q16x")
# FORGET, INTERRUPT and BATCH_FORGET. Nodes are kept to the end.
UNANSWERED = {2, 36, 42}


class Limit(enum.Flag):
    # `flock` and `fcntl` take the same lock, for different owners.
    ONE_LOCK = enum.auto()
    NO_LOCKS = enum.auto()
    NO_FOLDER_SYNC = enum.auto()
    # A folder with an open file in it cannot be renamed.
    PINNED_FOLDERS = enum.auto()
    # A file that is removed while it is open stays under a hidden name.
    HIDDEN_FILES = enum.auto()
    NFS = ONE_LOCK | HIDDEN_FILES
    SMB = ONE_LOCK | PINNED_FOLDERS


def refusal(number: int) -> OSError:
    return OSError(number, os.strerror(number))


def link_to(descriptor: int) -> Path:
    return Path(f"/proc/self/fd/{descriptor}")


class Share:
    """Each public method answers the request of its name."""

    def __init__(self, folder: Path, limits: Limit) -> None:
        self._limits, self._root = limits, os.open(folder, os.O_PATH)
        self._nodes_by_inode: dict[int, int] = {}
        self._nodes_by_handle: dict[int, int] = {}
        self._lock_owners: dict[int, int] = {}
        self._listings: dict[int, list[os.DirEntry[str]]] = {}
        self._hidden: set[int] = set()

    def _path(self, node: int, name: bytes = b"") -> Path:
        return link_to(self._root if node == ROOT else node) / os.fsdecode(name.partition(b"\0")[0])

    def _node(self, path: Path) -> int:
        inode = path.lstat().st_ino
        if inode not in self._nodes_by_inode:
            self._nodes_by_inode[inode] = os.open(path, os.O_PATH | os.O_NOFOLLOW)
        return self._nodes_by_inode[inode]

    def _attributes(self, node: int) -> bytes:
        found = self._path(node).stat()
        seconds, nanoseconds = divmod(found.st_mtime_ns, 10**9)
        sizes = struct.pack("3Q", found.st_ino, found.st_size, found.st_blocks)
        times = struct.pack("3Q3I", *[seconds] * 3, *[nanoseconds] * 3)
        return sizes + times + struct.pack("4I4xI4x", found.st_mode, found.st_nlink, found.st_uid, found.st_gid, 4096)

    def _entry(self, path: Path) -> bytes:
        node = self._node(path)
        return struct.pack("Q32x", node) + self._attributes(node)

    def init(self, _node: int, _body: bytes) -> bytes:
        return struct.pack("4I2HI40x", 7, 31, WRITE_BYTES, BIG_WRITES | POSIX_LOCKS | FLOCK_LOCKS, 64, 48, WRITE_BYTES)

    def lookup(self, node: int, body: bytes) -> bytes:
        return self._entry(self._path(node, body))

    def getattr(self, node: int, _body: bytes) -> bytes:
        return bytes(16) + self._attributes(node)

    def setattr(self, node: int, body: bytes) -> bytes:
        changes, size, seconds, nanoseconds, mode = struct.unpack_from("I12xQ16xQ12xI4xI", body)
        if changes & SETS_MODE:
            self._path(node).chmod(mode)
        if changes & SETS_SIZE:
            os.truncate(self._path(node), size)
        if changes & MODIFIED_NOW:
            os.utime(self._path(node))
        elif changes & SETS_MODIFIED:
            os.utime(self._path(node), ns=(0, seconds * 10**9 + nanoseconds))
        return self.getattr(node, body)

    def mkdir(self, node: int, body: bytes) -> bytes:
        self._path(node, body[8:]).mkdir()
        return self.lookup(node, body[8:])

    def unlink(self, node: int, body: bytes) -> None:
        path = self._path(node, body)
        removed = self._node(path)
        if removed in self._hidden:
            raise refusal(errno.EBUSY)
        if Limit.HIDDEN_FILES in self._limits and removed in self._nodes_by_handle.values():
            self._hidden.add(removed)
            path.rename(path.with_name(f".nfs{removed:024x}"))
        else:
            path.unlink()

    def rmdir(self, node: int, body: bytes) -> None:
        self._path(node, body).rmdir()

    def rename(self, node: int, body: bytes) -> None:
        old_name, _, new_name = body[8:].partition(b"\0")
        old = self._path(node, old_name).resolve()
        is_pinned = (link_to(handle).readlink().is_relative_to(old) for handle in self._nodes_by_handle)
        if Limit.PINNED_FOLDERS in self._limits and old.is_dir() and any(is_pinned):
            raise refusal(errno.EACCES)
        old.rename(self._path(struct.unpack_from("Q", body)[0], new_name))

    def open(self, node: int, _body: bytes) -> bytes:
        handle = os.open(self._path(node), os.O_RDWR)
        self._nodes_by_handle[handle] = node
        return struct.pack("Q8x", handle)

    def create(self, node: int, body: bytes) -> bytes:
        path = self._path(node, body[16:])
        path.touch(exist_ok=not struct.unpack_from("I", body)[0] & os.O_EXCL)
        return self._entry(path) + self.open(self._node(path), body)

    def read(self, _node: int, body: bytes) -> bytes:
        handle, position, length = struct.unpack_from("2QI", body)
        return os.pread(handle, length, position)

    def write(self, _node: int, body: bytes) -> bytes:
        handle, position = struct.unpack_from("2Q", body)
        return struct.pack("I4x", os.pwrite(handle, body[40:], position))

    def statfs(self, _node: int, _body: bytes) -> bytes:
        found = os.statvfs(self._root)
        return struct.pack("3Q16x3I28x", found.f_blocks, found.f_bfree, found.f_bavail, found.f_bsize, 255, found.f_frsize)

    def setlk(self, node: int, body: bytes) -> None:
        owner, kind = struct.unpack_from("8xQ16xI", body)
        if kind == fcntl.F_UNLCK:
            self._unlock(node, owner)
        elif Limit.NO_LOCKS in self._limits:
            raise refusal(errno.ENOLCK)
        elif self._lock_owners.setdefault(node, owner) != owner:
            raise refusal(errno.EAGAIN)

    def _unlock(self, node: int, owner: int) -> None:
        if self._lock_owners.get(node) == owner:
            del self._lock_owners[node]

    def flush(self, node: int, body: bytes) -> None:
        self._unlock(node, struct.unpack_from("16xQ", body)[0])

    def release(self, node: int, body: bytes) -> None:
        self.flush(node, body)
        handle = struct.unpack_from("Q", body)[0]
        del self._nodes_by_handle[handle]
        if node in self._hidden and node not in self._nodes_by_handle.values():
            self._hidden.remove(node)
            link_to(handle).readlink().unlink()
        os.close(handle)

    def fsync(self, _node: int, _body: bytes) -> None:
        pass

    def opendir(self, node: int, _body: bytes) -> bytes:
        handle = os.open(self._path(node), os.O_RDONLY)
        self._listings[handle] = list(os.scandir(handle))
        return struct.pack("Q8x", handle)

    def readdir(self, _node: int, body: bytes) -> bytes:
        handle, skipped, room = struct.unpack_from("2QI", body)
        page = b""
        for number, found in enumerate(self._listings[handle][skipped:], skipped + 1):
            name = os.fsencode(found.name)
            entry = struct.pack(f"2QI4x{len(name)}s0Q", found.inode(), number, len(name), name)
            if len(page) + len(entry) > room:
                break
            page += entry
        return page

    def releasedir(self, _node: int, body: bytes) -> None:
        handle = struct.unpack_from("Q", body)[0]
        del self._listings[handle]
        os.close(handle)

    def fsyncdir(self, _node: int, _body: bytes) -> None:
        if Limit.NO_FOLDER_SYNC in self._limits:
            raise refusal(errno.EINVAL)


def serve(device: int, share: Share) -> None:
    methods: dict[int, Callable[[int, bytes], bytes | None]] = {
        **{1: share.lookup, 3: share.getattr, 4: share.setattr, 9: share.mkdir, 10: share.unlink, 11: share.rmdir},
        **{12: share.rename, 14: share.open, 15: share.read, 16: share.write, 17: share.statfs, 18: share.release},
        **{20: share.fsync, 25: share.flush, 26: share.init, 27: share.opendir, 28: share.readdir, 29: share.releasedir},
        **{30: share.fsyncdir, 32: share.setlk, 35: share.create},
    }
    while True:
        request = os.read(device, 2 * WRITE_BYTES)
        _, operation, unique, node = HEADER.unpack_from(request)
        if operation in UNANSWERED:
            continue
        try:
            if operation not in methods:
                raise refusal(errno.ENOSYS)
            status, answer = 0, methods[operation](node, request[HEADER.size :]) or b""
        except OSError as error:
            status, answer = -(error.errno or errno.EIO), b""
        try:
            os.write(device, struct.pack("IiQ", 16 + len(answer), status, unique) + answer)
        except FileNotFoundError:
            # The process that has asked is gone.
            continue


def mount(name: str, limits: Limit) -> Path:
    """Mounts a new share in the current folder, until the mount namespace ends."""
    point, backing = Path(name).absolute(), Path(f"{name}-backing").absolute()
    point.mkdir()
    backing.mkdir()
    device = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={device},rootmode=40000,user_id=0,group_id=0"
    if ctypes.CDLL(None).mount(b"share", bytes(point), b"fuse", ctypes.c_ulong(0), options.encode()) != 0:
        raise OSError("cannot mount a FUSE file system")
    multiprocessing.get_context("fork").Process(target=lambda: serve(device, Share(backing, limits)), daemon=True).start()
    return point
