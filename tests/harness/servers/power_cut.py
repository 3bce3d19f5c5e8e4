"""Power cuts for a single folder: a small ext4 on a loop device that loses unsynced data.

FS_IOC_SHUTDOWN without a flush of the journal makes the file system drop everything that is not durable;
later writes fail until it is unmounted and mounted again. Needs root.
"""

import errno
import fcntl
import os
import shutil
import struct
import subprocess
import sys

FS_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2
FIFREEZE, FITHAW = 0xC0045877, 0xC0045878


def run(*command):
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def sync(folder):
    """Syncs one file system only, since another test may be about to cut the power of its own."""
    run("sync", "-f", folder)


def is_possible():
    return os.geteuid() == 0 and os.path.exists("/dev/loop-control") and shutil.which("mkfs.ext4") is not None


def skip_unless_possible():
    """Exits with status 77 if this machine cannot simulate power cuts."""
    if os.geteuid() != 0:
        skip("power cuts need root")
    for tool in ("mkfs.ext4", "mount", "umount"):
        if shutil.which(tool) is None:
            skip(f"power cuts need {tool}")
    if not os.path.exists("/dev/loop-control"):
        skip("power cuts need loop devices")


def skip(reason):
    print(f"skipped: {reason}")
    sys.exit(77)


def fill(path):
    """Writes to a file until the disk is full."""
    block = bytes(1 << 16)
    with open(path, "wb", buffering=0) as file:
        while len(block) > 0:
            try:
                file.write(block)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                block = block[:len(block) // 2]


class Disk:
    """A small ext4. Suspend the processes that write to it before a power cut, and kill them before
    `restore`."""

    def __init__(self, base, size):
        self.image = os.path.join(base, "disk.img")
        self.mount_point = os.path.join(base, "disk")
        os.mkdir(self.mount_point)
        with open(self.image, "wb") as image:
            image.truncate(size)
        run("mkfs.ext4", "-q", "-F", self.image)
        self.mount()
        sync(self.mount_point)

    def mount(self):
        run("mount", "-o", "loop", self.image, self.mount_point)

    def control(self, request, argument):
        disk = os.open(self.mount_point, os.O_RDONLY)
        fcntl.ioctl(disk, request, struct.pack("I", argument))
        os.close(disk)

    def cut(self):
        self.control(FS_IOC_SHUTDOWN, NO_LOG_FLUSH)

    def freeze(self):
        """Blocks all writes until `thaw`."""
        self.control(FIFREEZE, 0)

    def thaw(self):
        self.control(FITHAW, 0)

    def is_off(self):
        """Whether writes fail."""
        try:
            with open(os.path.join(self.mount_point, "after-the-cut"), "w"):
                return False
        except OSError:
            return True

    def restore(self):
        run("umount", self.mount_point)
        # A mount namespace that another test has created meanwhile has a copy of the mount, which keeps the
        # file system and its cache alive. Removing the mount point detaches all copies.
        os.rmdir(self.mount_point)
        os.mkdir(self.mount_point)
        self.mount()

    def close(self):
        run("umount", self.mount_point)
