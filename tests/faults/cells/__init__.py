"""The cells. Each is a function that injects a fault into a cluster and returns once the fault is over;
recovery may still be in progress. If a partition leader is hit, the function returns the time until the next
leader, in seconds. Each cell verifies that its fault is in force."""

from collections import namedtuple

from . import clocks, coordinators, disks, movements, network, processes, transactions

# `gap_max_ms`: the longest time in which a partition may acknowledge no record, if there is a limit.
# `may_lose`: records may be lost. `may_say`: a pattern of errors that the servers may log.
# `has_transactions`: the load is that of `transactions/`.
Cell = namedtuple("Cell", "inject needs may_lose may_say gap_max_ms has_transactions",
                  defaults=(None, False, None, None, False))

# The limit for faults that leave every replica alive.
UNHARMED_GAP_MS = 1_000

# A log directory goes offline when its disk fails, and requests that need it then fail too.
DISK_FAILS = r"offline|Input/output error"

CELLS = {
    "leader": Cell(processes.leader),
    "follower": Cell(processes.follower),
    "controller": Cell(processes.controller),
    "both": Cell(processes.both),
    "all": Cell(processes.all_brokers),
    "everything": Cell(processes.everything),
    "bounce": Cell(processes.bounce),
    "zombie": Cell(processes.zombie),
    "zombie-controller": Cell(processes.zombie_controller),
    "rolling": Cell(processes.rolling),
    "wipe": Cell(processes.wipe),
    "wipe-member": Cell(processes.wipe_member),
    "torn-tail": Cell(processes.torn_tail),
    "moves": Cell(movements.moves),
    "clock-ahead": Cell(clocks.ahead, "clocks"),
    "clock-behind": Cell(clocks.behind, "clocks"),
    "cut-leader": Cell(network.cut_leader, "network"),
    "cut-followers": Cell(network.cut_followers, "network"),
    "cut-coordinators": Cell(network.cut_coordinators, "network", gap_max_ms=UNHARMED_GAP_MS),
    "no-majority": Cell(coordinators.no_majority, gap_max_ms=UNHARMED_GAP_MS),
    "lost-replies": Cell(network.lost_replies, "network"),
    "late-requests": Cell(network.late_requests, "network"),
    "resets": Cell(network.resets, "network"),
    "cut-clients": Cell(network.cut_clients, "network"),
    "power": Cell(disks.power, "disks"),
    "power-all": Cell(disks.power_all, "disks"),
    "power-all-page-cache": Cell(disks.power_all, "disks", may_lose=True),
    "last-in-sync": Cell(disks.last_in_sync, "disks"),
    "disk-error": Cell(disks.disk_error, "disks", may_say=DISK_FAILS),
    "slow-disk": Cell(disks.slow_disk, "disks"),
    "disk-full": Cell(disks.disk_full, "disks"),
    "transactions-leader": Cell(processes.leader, has_transactions=True),
    "transactions-power-all": Cell(disks.power_all, "disks", has_transactions=True),
    "transactions-cut-brokers": Cell(network.cut_brokers, "network", has_transactions=True),
    "transactions-resets": Cell(network.resets, "network", has_transactions=True),
    "transactions-zombies": Cell(transactions.zombies, has_transactions=True),
    "transactions-moves": Cell(transactions.coordinators_move, has_transactions=True),
}
