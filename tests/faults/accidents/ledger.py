"""What the cluster has acknowledged, and the comparison with what it serves."""

import collections

from servers.health import Unavailable, Wrong

PLAIN, COMPACTED, TRANSACTIONAL, DELETED = "plain", "compacted", "transactional", "deleted"
MIRRORED, PROMOTED, TIERED = "mirrored", "promoted", "tiered"
PARTITIONS = [(PLAIN, 0), (PLAIN, 1), (COMPACTED, 0), (TRANSACTIONAL, 0), (MIRRORED, 0), (PROMOTED, 0), (TIERED, 0)]
INTERNAL = ["__consumer_offsets", "__transaction_state"]

Record = collections.namedtuple("Record", "key value")


def label(partition):
    return "-".join(map(str, partition))


class Ledger:
    """Every value is written once, so a value names its record. A tombstone's value is `None`."""

    def __init__(self, partitions=PARTITIONS):
        # For each partition, the records that readers must get, by offset.
        self.acknowledged = {partition: {} for partition in partitions}
        # The offsets below which DeleteRecords has removed records.
        self.starts = {}
        # Records that were sent, but neither acknowledged nor aborted: they may be there, once.
        self.doubtful = set()
        self.aborted = set()
        # The committed offsets by group and partition.
        self.offsets = {}
        self.count = 0

    def new_value(self):
        self.count += 1
        return f"value {self.count} ".encode().ljust(60, b".")

    def acknowledge(self, partition, offset, record):
        records = self.acknowledged[partition]
        if offset < 0:
            raise Wrong(f"{label(partition)} acknowledged a new record without an offset: it took it for a duplicate")
        if offset <= max(records, default=-1):
            raise Wrong(f"{label(partition)} acknowledged a new record at offset {offset}, "
                        f"though it had acknowledged offset {max(records, default=-1)} before")
        records[offset] = record
        self.doubtful.discard(record)

    def compare(self, partition, served, end):
        """Checks what a `read_committed` consumer got, by offset, up to the end of the partition at `end`."""
        name, acknowledged = label(partition), self.acknowledged[partition]
        for offset, record in served.items():
            if record in self.aborted:
                raise Wrong(f"{name} shows an aborted record at offset {offset}")
            if acknowledged.get(offset, record) != record:
                raise Wrong(f"{name} has {record} at offset {offset}, where it acknowledged {acknowledged[offset]}")
            if offset not in acknowledged and record not in self.doubtful:
                raise Wrong(f"{name} has {record} at offset {offset}, where it was not acknowledged")
        values = [record.value for record in served.values() if record.value is not None]
        if len(set(values)) < len(values):
            raise Wrong(f"{name} has {len(values) - len(set(values))} records twice")
        needed = self.needed(partition)
        lost = [offset for offset in needed if offset < end and offset not in served]
        if lost:
            raise Wrong(f"{name} has lost {len(lost)} of {len(needed)} acknowledged records, "
                        f"at offsets from {min(lost)} to {max(lost)}")
        # A leader's high watermark may lag for a while. If the records are gone, the next write tells.
        if end <= max(acknowledged, default=-1):
            raise Unavailable(f"{name} ends at offset {end}, though it acknowledged offset {max(acknowledged)}")
        latest = {record.key: record.value for _, record in sorted(served.items())}
        back = [key.decode() for key in self.deleted_keys(partition) if latest.get(key) is not None]
        if back:
            raise Wrong(f"{name} has deleted keys again: {back}")

    def needed(self, partition):
        """The offsets that neither DeleteRecords nor compaction may have removed."""
        records = self.acknowledged[partition]
        if partition[0] != COMPACTED:
            return [offset for offset in records if offset >= self.starts.get(partition, 0)]
        return [offset for offset in self.last_offsets(partition).values() if records[offset].value is not None]

    def deleted_keys(self, partition):
        records = self.acknowledged[partition]
        return [key for key, offset in self.last_offsets(partition).items() if records[offset].value is None]

    def last_offsets(self, partition):
        return {record.key: offset for offset, record in sorted(self.acknowledged[partition].items())}

    def compare_offsets(self, group, served):
        if served != self.offsets[group]:
            raise Wrong(f"group {group} has the offsets {served}, though it committed {self.offsets[group]}")
