"""The parts of bad_week.py.

    site        a running cluster, whose servers come and go
    clients     the applications that work on it all the time
    watch       checks progress, health and memory meanwhile
    faults      what goes wrong
    slowness    more faults: slow disks and repeated pauses
    witness     checks the ensemble's commits and sessions during those
    lock_holder the client that dies for the witness
    operations  what operators do
    commands    which commands of `ottla` the operations cover
    episode     one fault with some operations; as a program, a worker that runs episodes on one cluster
    workers     runs episodes on several clusters side by side
"""

# Each of these registers its faults in `faults.FAULTS`.
from . import faults, slowness

__all__ = ["faults", "slowness"]
