"""The environment of the steps: the same variables and the same Rust for every caller."""

import os
import subprocess

# The tests read these. They would change seeds, sizes or expected output, or send a suite to somebody's own cluster.
REMOVED_PREFIXES = ("OTTLA_", "PROPTEST_")
REMOVED = {"BOOTSTRAP", "BROKER", "BROKER_DATA", "BROKERS", "CLIENTS", "COORDINATORS", "SERVER_COMMAND"}
REMOVED |= {"FIXTURE", "MODES", "ONLY", "PARTS", "QUICK", "RECORD", "RECORDS", "RESUME", "TESTS", "UPDATE"}
KEPT = {"OTTLA_JAVA_LIBS"}


def output(command: str, environment: dict[str, str]) -> str | None:
    """The first line that a command prints, or None if it fails."""
    try:
        done = subprocess.run(command.split(), env=environment, capture_output=True, text=True, check=True, timeout=600)
    except (OSError, subprocess.SubprocessError):
        return None
    return (done.stdout or done.stderr).partition("\n")[0]


def prepare(rust: str) -> dict[str, str]:
    """Returns the steps' variables, and prints the versions of the tools."""
    environment = {
        name: value
        for name, value in os.environ.items()
        if name in KEPT or not (name in REMOVED or name.startswith(REMOVED_PREFIXES))
    }
    # Each Rust brings new warnings, and warnings are errors.
    if not (output("rustc --version", environment) or "").startswith(f"rustc {rust} "):
        print(f"selecting Rust {rust} with rustup")
        pinned = {**environment, "RUSTUP_TOOLCHAIN": rust}
        install = f"rustup toolchain install {rust} --no-self-update --profile minimal --component clippy,rustfmt"
        if output(install, environment) is not None:
            environment = pinned
        else:
            print(f"cannot install Rust {rust}; the lints of another version may differ")
    for command in ("rustc --version", "python3 --version", "go version", "java --version", "node --version"):
        print(f"{command}: {output(command, environment) or 'not installed'}")
    return environment
