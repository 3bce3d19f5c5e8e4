"""Accidents of one file or folder of one server. Whatever is in the template's data is a target."""

import filecmp
import os
import re
import shutil
import subprocess

from servers import Failed

from .accident import Accident, remove, replace, restore_coordinator
from .ledger import COMPACTED, DELETED, INTERNAL, PLAIN, TIERED, TRANSACTIONAL
from .site import COORDINATOR, FOLDERS

PARTITION = re.compile(rf"\b({'|'.join([PLAIN, COMPACTED, TRANSACTIONAL, DELETED, TIERED, *INTERNAL])})-\d+")
# Without these capabilities root obeys the permissions of files.
WITHOUT_PRIVILEGE = ["setpriv", *(f"--{kind}=-dac_override,-dac_read_search" for kind in ("bounding-set", "inh-caps"))]


def without_numbers(name):
    """Replaces IDs, offsets and times. A single digit stays: it may tell the files of a journal apart."""
    return re.sub(r"\d\d+", "N", re.sub(r"[0-9a-f]{32}|(?<![\w-])(?=[\w-]*[A-Z])[\w-]{22}(?![\w-])", "ID", name))


def kind_of(server, folder, path):
    """The name of a target. It is the same for all brokers, partitions and offsets, except that each topic's last
    segment and its earlier ones are kinds of their own."""
    relative = os.path.relpath(path, folder)
    partition = PARTITION.fullmatch(os.path.dirname(relative))
    if partition and path.endswith(".log"):
        last = max(name for name in os.listdir(os.path.dirname(path)) if name.endswith(".log"))
        relative = f"{partition[1]}/{'last' if os.path.basename(path) == last else 'earlier'}.log"
    elif partition := PARTITION.fullmatch(relative):
        relative = partition[1]
    else:
        relative = without_numbers(PARTITION.sub("PARTITION", relative))
    name = os.path.normpath(os.path.join(server.split("-")[0], relative))
    return f"{name}/" if os.path.isdir(path) else name


def content(path):
    """The bytes of a file without the zeros at its end: journals and the coordinator's logs are reserved ahead."""
    with open(path, "rb") as file:
        return file.read().rstrip(b"\0")


def differ(one, other):
    if not os.path.isdir(one):
        return not filecmp.cmp(one, other, shallow=False)
    names = sorted(os.listdir(one))
    return names != sorted(os.listdir(other)) or any(differ(f"{one}/{name}", f"{other}/{name}") for name in names)


class FileAccident(Accident):
    def __init__(self, target, name, place, server):
        super().__init__(target, name, place)
        self.server = server

    def apply(self, site, template, chance):
        path = site.path(self.place)
        if self.name == "removed":
            return remove(path)
        if self.name == "older-copy":
            return replace(path, os.path.join(template.older_data, self.place))
        if self.name == "emptied":
            return os.truncate(path, 0)
        data = content(path)
        if self.name == "cut-short":
            size = chance.randrange(1, len(data))
            os.truncate(path, size)
            return f"to {size} of {len(data)} bytes"
        # Not a zero, which in a journal is most likely padding.
        position, bit = chance.choice([at for at, byte in enumerate(data) if byte]), chance.randrange(8)
        stat = os.stat(path)
        with open(path, "r+b") as file:
            file.seek(position)
            file.write(bytes([data[position] ^ 1 << bit]))
        if self.name == "bit-rotted":
            # The disk did it, so the file system knows of no change.
            os.utime(path, ns=(stat.st_atime_ns, stat.st_mtime_ns))
        return f"bit {bit} of byte {position} of {len(data)}"

    def undo(self, site, template):
        if self.server == COORDINATOR:
            restore_coordinator(site, template)
        else:
            site.stop([self.server])
            replace(site.path(self.place), os.path.join(template.data, self.place))


class Unreadable(FileAccident):
    prefix = WITHOUT_PRIVILEGE if os.geteuid() == 0 else []

    def lacks(self):
        return "setpriv (util-linux)" if self.prefix and not shutil.which("setpriv") else None

    def apply(self, site, template, chance):
        path = site.path(self.place)
        os.chmod(path, 0)
        site.prefixes[self.server] = self.prefix
        tried = subprocess.run([*self.prefix, "cat", path], capture_output=True, text=True, env={**os.environ, "LC_ALL": "C"})
        if "Permission denied" not in tried.stderr:
            raise Failed(f"cannot make {path} unreadable: {tried.stderr}")

    def undo(self, site, template):
        """Corrects only the permissions, so that whatever the server has destroyed meanwhile stays destroyed."""
        site.stop([self.server])
        site.prefixes.pop(self.server)
        if os.path.exists(site.path(self.place)):
            shutil.copymode(os.path.join(template.data, self.place), site.path(self.place))


def accidents_of(template, server, folder, path):
    place = os.path.relpath(path, template.data)
    target, older = kind_of(server, folder, path), os.path.join(template.older_data, place)
    names = ["removed"]
    if os.path.isfile(path):
        size = len(content(path))
        names += ["emptied", "bit-flipped", "bit-rotted"] * (size > 0) + ["cut-short"] * (size > 1)
    if os.path.exists(older) and differ(path, older):
        names.append("older-copy")
    return [*(FileAccident(target, name, place, server) for name in names), Unreadable(target, "unreadable", place, server)]


def accidents(template):
    for server, folders in FOLDERS.items():
        for folder in (os.path.join(template.data, name) for name in folders):
            paths = [os.path.join(parent, name) for parent, *names in os.walk(folder) for name in sum(names, [])]
            for path in [folder, *sorted(paths)]:
                yield from accidents_of(template, server, folder, path)
