"""Accidents of one znode. Whatever is in the template's tree is a target."""

import json
import re

from kazoo.exceptions import NodeExistsError

from .accident import Accident
from .files import without_numbers
from .ledger import COMPACTED, INTERNAL, PLAIN, TIERED, TRANSACTIONAL
from .site import BROKERS, COORDINATOR, read_tree

# With a mistake in it, the address of a mirror's source would be that of a host outside of the test.
ADDRESSES = ["bootstrap"]


def kind_of(path):
    """The name of a target. Only configs are told apart by topic, since each protects its records in another way."""
    if not path.startswith("/config/topics/"):
        path = re.sub(rf"/({PLAIN}|{COMPACTED}|{TRANSACTIONAL}|{TIERED})\b", "/TOPIC", path)
        path = re.sub(rf"/({'|'.join(INTERNAL)})\b", "/INTERNAL", path)
    return "tree" + re.sub(r"[^\w/.-]", "", re.sub(r"/\d\b", "/N", without_numbers(path)))


def parsed(data):
    try:
        return json.loads(data)
    except ValueError:
        return None


def mistyped(value, chance, is_config):
    """A value of the same shape with one mistake. A config's number only grows: a smaller one would be an order to
    delete records."""
    if isinstance(value, dict):
        key = chance.choice(sorted(key for key in value if can_be_mistyped(value[key]) and key not in ADDRESSES))
        return {**value, key: mistyped(value[key], chance, is_config)}
    if isinstance(value, list):
        return [each + 10 if type(each) is int else mistyped(each, chance, is_config) for each in value]
    if isinstance(value, bool):
        return not value
    if isinstance(value, (int, float)):
        return value * 10 + 1 if is_config or value == 0 else chance.choice([0, value + 10])
    if re.fullmatch(r"-?\d+", value):
        return str(mistyped(int(value), chance, is_config))
    at = len(value) // 2
    return value[:at] + ("y" if value[at] == "x" else "x") + value[at + 1:]


def can_be_mistyped(value):
    if isinstance(value, dict):
        return any(map(can_be_mistyped, value.values()))
    if isinstance(value, list):
        return bool(value) and all(map(can_be_mistyped, value))
    return value not in (None, "")


class ZnodeAccident(Accident):
    def __init__(self, name, path, is_ephemeral, field=None):
        super().__init__(kind_of(path), name, path)
        # An ephemeral node of a stopped cluster is about to vanish anyway.
        self.needs_running_site, self.field = is_ephemeral, field
        self.saved, self.wrong = {}, None

    def wrong_data(self, data, template, chance):
        if self.name == "older-value":
            return template.older_tree[self.place][0]
        if self.name == "garbage":
            return chance.choice([chance.randbytes(20), b"oops", *([data[:-1] + b",}", data[:-1], b""] if data[1:] else [])])
        value, is_config = parsed(data), self.place.startswith("/config/")
        if self.field:
            value[self.field] = mistyped(value[self.field], chance, is_config)
        else:
            value = mistyped(value, chance, is_config)
        return json.dumps(value, separators=(",", ":")).encode()

    def apply(self, site, template, chance):
        site.start_and_wait(COORDINATOR)
        with site.tree() as client:
            if self.name == "removed":
                self.saved = read_tree(client, self.place)
                client.delete(self.place, recursive=True)
            else:
                self.saved = {self.place: client.get(self.place)}
                self.wrong = self.wrong_data(self.saved[self.place][0] or b"", template, chance)
                client.set(self.place, self.wrong)
        if not self.needs_running_site:
            site.stop([COORDINATOR])
        return None if self.wrong is None else f"{self.wrong} in place of {self.saved[self.place][0]}"

    def undo(self, site, template):
        """Mends the tree under the running brokers. They restart only to read the cluster's identity again, or to
        create their ephemeral nodes."""
        if self.needs_running_site or self.place.startswith("/cluster"):
            site.stop(BROKERS)
        site.start_and_wait(COORDINATOR)
        with site.tree() as client:
            for path, (data, stat) in self.saved.items():
                if stat.ephemeralOwner:
                    continue
                try:
                    client.create(path, data or b"", makepath=True)
                except NodeExistsError:
                    # A wrong value that the cluster has replaced is its own business now.
                    if self.wrong in (None, client.get(path)[0] or b""):
                        client.set(path, data or b"")


def accidents(template):
    for path, (data, stat) in template.tree.items():
        is_ephemeral, value = bool(stat.ephemeralOwner), parsed(data or b"")
        names = ["removed", "garbage"]
        if template.older_tree.get(path, (data,))[0] != data:
            names.append("older-value")
        if isinstance(value, dict):
            for field in value:
                if field != "version" and can_be_mistyped(value[field]):
                    yield ZnodeAccident(f"wrong-{field}", path, is_ephemeral, field)
        elif can_be_mistyped(value):
            names.append("wrong-value")
        yield from (ZnodeAccident(name, path, is_ephemeral) for name in names)
