"""The command `ottla`, which runs the binary in this package."""

import os
import signal
import sys
from pathlib import Path

from ottla._errors import OttlaError
from ottla._process import find_binary


def main() -> None:
    try:
        binary = find_binary()
        if Path(binary).resolve() == Path(sys.argv[0]).resolve():
            raise OttlaError(f"OTTLA_BINARY names this launcher, {binary}; unset it, or name Ottla's own binary")
        # Python ignores these, and the binary would inherit that.
        for number in (signal.SIGPIPE, signal.SIGXFSZ):
            signal.signal(number, signal.SIG_DFL)
        os.execv(binary, ["ottla", *sys.argv[1:]])
    except (OttlaError, OSError) as error:
        sys.exit(f"ottla: {error}")


if __name__ == "__main__":
    main()
