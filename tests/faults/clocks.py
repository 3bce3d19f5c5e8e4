"""Servers with separate wall clocks, by libfaketime (Debian's package `faketime`)."""

import glob
import os

from servers import network

LIBRARIES = "/usr/lib/*/faketime/libfaketime.so.1"


def library():
    """The path of libfaketime: `$FAKETIME_LIBRARY`, or where Debian installs it. `None` if it is missing."""
    found = os.environ.get("FAKETIME_LIBRARY") or next(iter(glob.glob(LIBRARIES)), None)
    return found if found and os.path.exists(found) else None


class Clocks(network.Loopback):
    """Servers on the loopback interface, each with its own wall clock. Monotonic clocks are not changed."""

    def __init__(self, folder):
        super().__init__()
        self.folder = folder

    def file(self, place):
        kind, node = place
        return os.path.join(self.folder, f"clock-{kind}-{node}")

    def command(self, place, command):
        self.shift(place, "+0")
        return ["env", f"LD_PRELOAD={library()}", f"FAKETIME_TIMESTAMP_FILE={self.file(place)}",
                "FAKETIME_NO_CACHE=1", "FAKETIME_DONT_FAKE_MONOTONIC=1", *command]

    def shift(self, place, shift):
        """Sets a clock ahead (`+10d`), back (`-1h`) or to the right time (`+0`)."""
        new = f"{self.file(place)}.new"
        with open(new, "w") as file:
            file.write(shift)
        os.replace(new, self.file(place))
