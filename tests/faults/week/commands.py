"""Every command of `ottla` is part of an operation, changes no cluster, or is excused here. So a new feature has to
join the week, or say why it does not."""

import re
import subprocess

from servers import Failed

from .operations import OPERATIONS

# A name also covers the commands below it.
HARMLESS = """
    dev, console, broker, coordinator serve, coordinator status, coordinator members, coordinator verify, coordinator top,
    coordinator backup, coordinator ls, coordinator get, coordinator stat, coordinator watch, coordinator leaders, consume,
    search, topics list, topics describe, topics deleted, schemas list, schemas get, schemas check, schemas diff,
    configs describe, quotas list, export, secure, users list, acls list, acls explain, tokens list, groups list,
    groups describe, groups members, groups offsets, lag, why, transactions list, transactions describe,
    transactions describe-producers, transactions find-hanging, cluster describe, cluster status, cluster health,
    cluster log-dirs, cluster apis, mirror status, mirror check, mirror verify, mirror list, top, log, profiles,
    bucket check, sql, roles list, login, logout, completions, man, kafka-links, help, version"""

EXCUSED = {
    "adopt, bucket restore, coordinator restore, coordinator new-ensemble": "works on stopped servers",
    "coordinator import, schemas import, mirror create": "fills a cluster before it is in use",
    "coordinator set, coordinator create, coordinator delete": "accidents.py changes every kind of znode",
    "produce, bench": "is a client like those that work all week",
    "users set, users delete, acls add, acls remove, tokens create, tokens renew, tokens expire, "
    "roles create, roles add, roles remove, roles set, roles delete":
        "needs a cluster with logins; each is one write to the tree, like `quotas set`",
    "topics scrub": "changes only damaged logs; the periodic scrub runs all week",
    "connectors": "changes Kafka Connect, which is a client of the cluster",
    "transactions abort": "needs a hanging transaction, which fails the week",
    "cluster losses, transactions undecided, transactions decide": "follows a loss of records, which fails the week",
    "mirror recopy, mirror reverse, mirror delete": "discards or ends the copy that the week verifies",
    "bucket confirm-settings, bucket replace": "follows the loss of the cluster or of its bucket, which fails the week",
}


def names(text):
    return [name.strip() for name in text.split(",")]


def unaccounted(ottla, words=()):
    """The commands below `words` that are in none of the lists."""
    known = {*names(HARMLESS), *(name for text in EXCUSED for name in names(text)),
             *(command for operation in OPERATIONS.values() for command in operation.commands)}
    if " ".join(words) in known:
        return []
    text = subprocess.run([ottla, *words, "--help"], capture_output=True, text=True, check=True).stdout
    section = re.search(r"^Commands:\n((?: .*\n|\n)+)", text, re.MULTILINE)
    if not section:
        return [" ".join(words)]
    below = re.findall(r"^  ([a-z]\S*)", section[1], re.MULTILINE)
    return [command for word in below if word != "help" for command in unaccounted(ottla, (*words, word))]


def check(ottla):
    if missing := unaccounted(ottla):
        raise Failed(f"these commands are no operation of the week: {missing}. Add each to an operation in "
                     "tests/faults/week/operations.py, or to a list in tests/faults/week/commands.py")
