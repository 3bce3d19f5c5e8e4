"""What `.ci/run` starts. It checks Python's version before it imports code that needs a newer one."""

import sys

if __name__ == "__main__":
    if sys.hexversion < 0x030B0000:
        sys.exit(".ci/run needs Python 3.11 or later")
    from runner.command_line import main

    sys.exit(main())
