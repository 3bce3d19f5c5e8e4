"""The errors of a test cluster."""


class OttlaError(Exception):
    """The cluster does not start, has ended, or refuses an operation."""


class InvalidArgumentError(OttlaError, ValueError):
    """An argument is wrong, such as a rule with an unknown API."""


class WaitTimeoutError(OttlaError, TimeoutError):
    """What was waited for has not happened. The message says how far it has got."""
