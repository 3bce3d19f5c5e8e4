"""The errors of a test cluster."""


class OttlaError(Exception):
    """The cluster does not start, has ended, or refuses an operation."""


class InvalidArgumentError(OttlaError, ValueError):
    """The message names the valid choices."""


class WaitTimeoutError(OttlaError, TimeoutError):
    """What was waited for has not happened. The message says how far it has got."""
