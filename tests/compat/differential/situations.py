"""Says how a batch relates to what its producer has in a log. Differences are counted and allowed by these situations."""

from enum import StrEnum

from batches import NO_PRODUCER, Batch, encode

BATCHES_REMEMBERED = 5
MAX_MESSAGE_BYTES = 600


class Situation(StrEnum):
    PLAIN = "batch without a producer ID"
    OVERSIZED = "oversized batch"
    FIRST = "first batch of an epoch"
    NEXT = "next batch"
    UNKNOWN_PRODUCER = "batch of an unknown producer that does not start at 0"
    OVERTAKING = "batch of an unknown producer, pipelined behind a refused one"
    OLD_EPOCH = "batch of an old epoch"
    GAP = "batch after a gap"
    REMEMBERED = "sequence of a remembered batch"
    ENDED = "sequence of a remembered batch of an ended transaction"
    OLD_SEQUENCE = "old sequence of no remembered batch"


def classify(batch: Batch, log: list[Batch], is_behind_refused: bool) -> Situation:
    if len(encode(batch)) > MAX_MESSAGE_BYTES:
        return Situation.OVERSIZED
    if batch.producer_id == NO_PRODUCER:
        return Situation.PLAIN
    own = [stored for stored in log if stored.producer_id == batch.producer_id]
    if not own and batch.sequence > 0:
        return Situation.OVERTAKING if is_behind_refused else Situation.UNKNOWN_PRODUCER
    if own and batch.epoch < own[-1].epoch:
        return Situation.OLD_EPOCH
    remembered = batches_of(log, batch.producer_id, batch.epoch)[-BATCHES_REMEMBERED:]
    # The newest counts, if numbers were used again.
    for stored in reversed(remembered):
        if (stored.sequence, stored.next_sequence) == (batch.sequence, batch.next_sequence):
            has_ended = any(later.is_marker and later.offset > stored.offset for later in own)
            return Situation.ENDED if has_ended else Situation.REMEMBERED
    expected = remembered[-1].next_sequence if remembered else 0
    if batch.sequence == expected:
        return Situation.NEXT if remembered else Situation.FIRST
    return Situation.GAP if batch.sequence > expected else Situation.OLD_SEQUENCE


def batches_of(log: list[Batch], producer_id: int, epoch: int | None = None) -> list[Batch]:
    """The data batches of a producer, in one epoch or in all."""
    return [batch for batch in log if batch.producer_id == producer_id and epoch in (None, batch.epoch) and not batch.is_marker]
