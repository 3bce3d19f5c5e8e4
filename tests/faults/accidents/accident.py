"""What an accident is."""

import os
import shutil

from .site import BROKERS, COORDINATOR


class Accident:
    """One thing that goes wrong, in one place. The site is stopped when it happens, unless `needs_running_site`."""

    # The server that it happens to.
    server = COORDINATOR
    needs_running_site = False
    # Whether it is undone even if the cluster copes, since its end is part of the accident.
    is_temporary = False
    # If not, the cluster must recover by itself.
    can_be_undone = True

    def __init__(self, target, name, place):
        """`target` is the kind of file, folder or znode, and `place` the path of the one that is hit."""
        self.pair, self.name, self.place = f"{target}:{name}", name, place

    def lacks(self):
        """What this machine would need for the accident, if anything."""
        return None

    def apply(self, site, template, chance):
        """Returns the details that the name and the place do not tell, if any."""
        raise NotImplementedError

    def undo(self, site, template):
        """Stops the servers that an operator would stop, and takes the accident back. The caller starts them."""
        raise NotImplementedError


def remove(path):
    if os.path.isdir(path):
        shutil.rmtree(path)
    elif os.path.lexists(path):
        os.remove(path)


def replace(path, source):
    """Puts a copy of a file or folder in the place of another."""
    remove(path)
    os.makedirs(os.path.dirname(path), exist_ok=True)
    (shutil.copytree if os.path.isdir(source) else shutil.copy2)(source, path)


def restore_coordinator(site, template):
    """Stops everything and gives the coordinator its folder back. Its files make sense only together."""
    site.stop([*BROKERS, COORDINATOR])
    replace(site.path(COORDINATOR), os.path.join(template.data, COORDINATOR))
