"""Runs the commands of the manual's page on SQL against `ottla dev --demo`.

usage: manual_examples.py OTTLA PAGE
"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from servers.local import Servers
from servers.process import until

SHELL_INPUT = "select count(*) from payments, customers having count(*) > 0;\n"


def works(command: str, folder: Path, environment: dict[str, str]) -> bool:
    """Whether it prints or writes rows. Fails on a warning: the examples are to be clean."""
    done = subprocess.run(
        ["bash", "-c", command], input=SHELL_INPUT, capture_output=True, text=True, timeout=120, cwd=folder,
        env=environment, check=False,
    )  # fmt: skip
    print(done.stderr, end="", file=sys.stderr)
    # The shop has one bad order, and its transactions are open now and then.
    assert "Warning" not in re.sub(r".*(open transaction|left out 1 record of orders).*", "", done.stderr), done
    written = re.search(r"(?:--output |>)(\S+)$", command)
    return done.returncode == 0 and ((folder / written[1]).stat().st_size > 0 if written else done.stdout.count("\n") > 1)


def main() -> None:
    ottla, page = sys.argv[1:]
    blocks = re.findall(r"^```sh\n(.*?)^```", Path(page).read_text(), re.MULTILINE | re.DOTALL)
    commands = "".join(blocks).splitlines()
    assert commands
    with tempfile.TemporaryDirectory() as base, Servers(ottla, base) as servers:
        demo = servers.add_dev(more_flags=["--demo"])
        demo.start()
        path = os.pathsep.join([str(Path(ottla).parent), os.environ["PATH"]])
        environment = {"PATH": path, "HOME": base, "OTTLA_BOOTSTRAP_SERVER": demo.address}
        for command in commands:
            # The shop fills its topics after the start.
            until(lambda command=command: works(command, Path(base), environment), command, pause_s=1)
    print(f"ok      {len(commands)} commands of the manual")


if __name__ == "__main__":
    main()
