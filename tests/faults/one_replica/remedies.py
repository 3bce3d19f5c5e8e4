"""What an operator may do by hand. A remedy applies only if the broker refuses loudly, and its message or
docs/operate/recovery.md names the remedy.

Each function gets what the broker has printed since its start. It returns what it has done and leaves the broker stopped,
or returns `None` if nothing may be done."""

import re
import shutil
from pathlib import Path

from servers import Process

META_PROPERTIES = "meta.properties"
MOVE_AWAY = "move (it|the partition's directory) away"


def after_refused_start(broker: Process, printed: str, damaged: list[Path]) -> str | None:
    file = Path(broker.folder, META_PROPERTIES)
    last_line = printed.rstrip().rpartition("\n")[2]
    if file not in damaged or not file.exists() or META_PROPERTIES not in last_line:
        return None
    file.unlink()
    return f"removed {META_PROPERTIES}"


def after_refused_log(broker: Process, printed: str, damaged: list[Path]) -> str | None:
    folders = {file.parent for file in damaged} - {Path(broker.folder)}
    refused = [folder for folder in folders if re.search(rf"ERROR .*{re.escape(str(folder))}[:/].*{MOVE_AWAY}", printed)]
    # Only a broker that has opened all its logs has named all that it refuses.
    if not refused or " listens on " not in printed:
        return None
    broker.terminate()
    for folder in refused:
        shutil.rmtree(folder)
    return "moved a partition's directory away"
