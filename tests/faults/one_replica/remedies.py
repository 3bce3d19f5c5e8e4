"""What an operator may do by hand. A remedy applies only if the broker refuses loudly, and its message or
docs/operate/recovery.md names the remedy."""

from pathlib import Path

from servers import Process

META_PROPERTIES = "meta.properties"


def after_refused_start(broker: Process, damaged: list[Path]) -> str | None:
    """Repairs what the last words of a broker name. Returns what was done, or `None` if nothing may be done."""
    last_words = " ".join(broker.printed()[-1:])
    file = Path(broker.folder, META_PROPERTIES)
    if file in damaged and file.exists() and META_PROPERTIES in last_words:
        file.unlink()
        return f"removed {META_PROPERTIES}"
    return None
