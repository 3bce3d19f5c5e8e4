"""Transactional producers that react to errors as librdkafka's documentation demands: they repeat the call,
abort the transaction, or start again as a new producer with the same transactional id."""

import logging
import time

from confluent_kafka import KafkaError, KafkaException, Producer

from servers import Failed

CALL_TIMEOUT_S, RETRY_TIMEOUT_S = 10, 120
# No fault lasts this long, so the coordinator ends only transactions whose producers are gone.
TRANSACTION_TIMEOUT_MS = 120_000
# One commit in this many is an abort instead.
ABORT_EVERY = 5

COMMITTED, ABORTED, UNKNOWN = "committed", "aborted", "unknown"
FENCED = (KafkaError._FENCED, KafkaError.PRODUCER_FENCED, KafkaError.INVALID_PRODUCER_EPOCH)

# Refused connections and fenced producers are expected here.
QUIET = logging.getLogger("librdkafka")
QUIET.disabled = True
# Clients find restarted brokers quickly. They create no topics.
CLIENT = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200, "retry.backoff.ms": 20, "log_level": 0,
          "allow.auto.create.topics": False, "logger": QUIET}


def repeat(call, *arguments):
    """Repeats a call for as long as its error allows that."""
    deadline = time.monotonic() + RETRY_TIMEOUT_S
    while True:
        try:
            return call(*arguments, CALL_TIMEOUT_S)
        except KafkaException as exception:
            error = exception.args[0]
            if not error.retriable():
                raise
            if time.monotonic() > deadline:
                raise Failed(f"{call.__name__} still fails after {RETRY_TIMEOUT_S} s: {error}") from None
            time.sleep(0.05)


def start(bootstrap, transactional_id, more_config=None):
    """A producer that has taken over its transactional id."""
    # After a group's coordinator was down, librdkafka 2.16 may wait for its discarded handle of that broker, and
    # looks again only when a connection changes its state. Closing idle connections makes sure that one does.
    producer = Producer({
        "connections.max.idle.ms": 5000,
        **CLIENT, "bootstrap.servers": bootstrap, "transactional.id": transactional_id, "linger.ms": 0,
        "transaction.timeout.ms": TRANSACTION_TIMEOUT_MS, "message.timeout.ms": TRANSACTION_TIMEOUT_MS, **(more_config or {})})
    repeat(producer.init_transactions)
    return producer


class Transactions:
    """One transaction after the other under one transactional id."""

    def __init__(self, bootstrap, transactional_id, more_config=None):
        self.bootstrap, self.transactional_id, self.more_config = bootstrap, transactional_id, more_config
        self.counts = {COMMITTED: 0, ABORTED: 0, UNKNOWN: 0}
        self.fenced, self.errors = 0, []
        self.start()

    def start(self):
        deadline = time.monotonic() + RETRY_TIMEOUT_S
        while True:
            try:
                self.producer = start(self.bootstrap, self.transactional_id, self.more_config)
                return
            except KafkaException as exception:
                self.errors.append(exception.args[0])
                if time.monotonic() > deadline:
                    raise Failed(f"{self.transactional_id} cannot start: {exception.args[0]}") from None

    def run(self, write, aborts):
        """Runs `write(producer)` in a transaction. The outcome is unknown if the producer died of an error
        after the commit had begun."""
        outcome = self.attempt(write, aborts)
        self.counts[outcome] += 1
        return outcome

    def attempt(self, write, aborts):
        may_commit = False
        try:
            self.producer.begin_transaction()
            write(self.producer)
            if aborts:
                # An abort drops what was not sent, but aborted records are to be in the log.
                self.producer.flush(CALL_TIMEOUT_S)
                repeat(self.producer.abort_transaction)
                return ABORTED
            may_commit = True
            repeat(self.producer.commit_transaction)
            return COMMITTED
        except KafkaException as exception:
            error = exception.args[0]
        self.errors.append(error)
        if error.txn_requires_abort():
            try:
                repeat(self.producer.abort_transaction)
                return ABORTED
            except KafkaException as exception:
                error = exception.args[0]
                self.errors.append(error)
        self.fenced += error.code() in FENCED
        # The new producer's start ends the transaction, if it is still open.
        self.start()
        return UNKNOWN if may_commit else ABORTED
