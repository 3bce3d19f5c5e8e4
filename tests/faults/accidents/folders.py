"""Accidents of whole folders and of the whole tree. `files` has those that can happen to any file, such as an older copy."""

import itertools
import os
import subprocess

from servers import power_cut

from .accident import Accident, remove, replace
from .files import PARTITION
from .ledger import PLAIN
from .site import BROKERS, COORDINATOR, FOLDERS, SERVERS, Site, copy


def stop_with_last(site, last):
    """The broker that stops last stays in the ISRs, so it is the first choice of the next election."""
    site.stop(sorted(BROKERS, key=lambda name: name == last))
    if last == COORDINATOR:
        site.stop([COORDINATOR])


class FolderAccident(Accident):
    def __init__(self, name, server, folder, target=None):
        super().__init__(target or f"{server.split('-')[0]}/", name, folder)
        self.server = server


class Nothing(FolderAccident):
    """The stop alone."""

    can_be_undone = False

    def apply(self, site, template, chance):
        pass


class MissingOnce(FolderAccident):
    """The server runs on an empty mount point. Later its disk is mounted again."""

    is_temporary = True

    def apply(self, site, template, chance):
        os.rename(site.path(self.place), site.path("unmounted"))
        os.mkdir(site.path(self.place))

    def undo(self, site, template):
        stop_with_last(site, self.server)
        remove(site.path(self.place))
        os.rename(site.path("unmounted"), site.path(self.place))


class LeftOutOnce(FolderAccident):
    """One of a broker's log directories is missing in its configuration, and is put back later."""

    is_temporary = True

    def apply(self, site, template, chance):
        site.folders[self.server] = [folder for folder in FOLDERS[self.server] if folder != self.place]

    def undo(self, site, template):
        stop_with_last(site, self.server)
        site.folders[self.server] = FOLDERS[self.server]


class Swapped(FolderAccident):
    """Two folders change places: the log directories of two brokers, or two partitions of one."""

    def __init__(self, server, folder, other_server, other, target=None):
        super().__init__("swapped", server, folder, target)
        self.other_server, self.other = other_server, other

    def apply(self, site, template, chance):
        for source, destination in (self.place, "aside"), (self.other, self.place), ("aside", self.other):
            if os.path.exists(site.path(source)):
                os.rename(site.path(source), site.path(destination))
        return f"with {self.other}"

    def undo(self, site, template):
        site.stop([self.server, self.other_server])
        self.apply(site, template, None)


class OfAnotherCluster(MissingOnce):
    """The folder is swapped with that of a server with the same ID in another cluster, which has a topic of the same name."""

    is_temporary = False

    def apply(self, site, template, chance):
        broker = self.server if self.server in BROKERS else "broker-1"
        ports = [*site.ports.values(), *site.http_ports.values()]
        with Site(site.ottla, os.path.join(site.base, "other"), ports) as other:
            other.start_and_wait(COORDINATOR)
            other.start_and_wait(broker)
            other.run("topics", "create", PLAIN, "--partitions", "2", "--replication-factor", "1")
            other.stop([broker, COORDINATOR])
        super().apply(site, template, chance)
        replace(site.path(self.place), other.path(self.place))


class Restored(FolderAccident):
    """The coordinator is restored from a backup of the cluster's first run, since its folder is lost."""

    can_be_undone = False

    def apply(self, site, template, chance):
        remove(site.path(self.place))
        site.run("coordinator", "restore", template.older_backup, "--dir", site.path(self.place))


class FullDisk(FolderAccident):
    """The folder is on a disk that something else has filled, and frees later."""

    is_temporary = True

    def lacks(self):
        return None if power_cut.is_possible() else "root"

    def apply(self, site, template, chance):
        folder, disk = site.path(self.place), os.path.join(site.base, "disk")
        os.mkdir(disk)
        used = sum(os.path.getsize(os.path.join(parent, name)) for parent, _, names in os.walk(folder) for name in names)
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={used + (64 << 20)}", "tmpfs", disk], check=True)
        copy(folder, os.path.join(disk, "data"))
        remove(folder)
        os.symlink(os.path.join(disk, "data"), folder)
        power_cut.fill(os.path.join(disk, "ballast"))

    def undo(self, site, template):
        """A server that is still running must notice the room by itself."""
        os.remove(os.path.join(site.base, "disk", "ballast"))


def accidents(template):
    yield Nothing("nothing", template.leader, "", target="cluster")
    yield Restored("restored", COORDINATOR, COORDINATOR)
    folders = [(server, folder) for server in SERVERS for folder in FOLDERS[server]]
    for server, folder in folders:
        yield MissingOnce("missing-once", server, folder)
        yield OfAnotherCluster("of-another-cluster", server, folder)
        yield FullDisk("full-disk", server, folder)
        if len(FOLDERS[server]) > 1:
            yield LeftOutOnce("left-out-once", server, folder)
    for (server, folder), (other_server, other) in itertools.permutations(folders, 2):
        if server != other_server and COORDINATOR not in (server, other_server):
            yield Swapped(server, folder, other_server, other)
    for server in BROKERS:
        partitions = [f"{folder}/{name}" for folder in FOLDERS[server]
                      for name in sorted(os.listdir(os.path.join(template.data, folder))) if PARTITION.fullmatch(name)]
        for one, other in itertools.combinations(partitions, 2):
            is_one_topic = PARTITION.search(one)[1] == PARTITION.search(other)[1]
            yield Swapped(server, one, server, other, f"broker/partitions-of-{'one-topic' if is_one_topic else 'two-topics'}/")
