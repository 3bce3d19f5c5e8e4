"""What each rule does to real clients."""

from collections.abc import Iterator
from contextlib import closing, suppress

import kafka
import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from ottla import Cluster, InvalidArgumentError, OttlaError, WaitTimeoutError

from clients import TIMEOUT_S, Writer, reader, receive, until, values


@pytest.fixture(autouse=True)
def topics(ottla: Cluster) -> Iterator[None]:
    ottla.create_topics("orders", "other")
    yield
    assert "ERROR" not in ottla.log()


@pytest.mark.parametrize(("is_idempotent", "copies"), [(False, 2), (True, 1)])
@pytest.mark.parametrize("error", [None, "REQUEST_TIMED_OUT", "NOT_ENOUGH_REPLICAS_AFTER_APPEND"])
def test_an_unknown_outcome_is_a_duplicate_without_idempotence(
    ottla: Cluster, error: str | None, is_idempotent: bool, copies: int
) -> None:
    rule = ottla.fault("Produce", "error" if error else "lose_response", error=error)
    assert Writer(ottla, enable_idempotence=is_idempotent).send("orders", b"a") == [None]
    assert (rule.hits, values(ottla, "orders")) == (1, [b"a"] * copies)


@pytest.mark.parametrize("error", [None, "NOT_ENOUGH_REPLICAS", "NOT_LEADER_OR_FOLLOWER"])
def test_a_refused_first_batch_loses_none_of_those_behind_it(ottla: Cluster, error: str | None) -> None:
    ottla.fault("Produce", "error" if error else "disconnect", error=error)
    orders = [b"%d" % number for number in range(20)]
    assert Writer(ottla, enable_idempotence=True, batch_num_messages=1).send("orders", *orders) == [None] * 20
    assert values(ottla, "orders") == orders


def test_an_error_applies_to_its_topic_and_client_alone(ottla: Cluster) -> None:
    ottla.fault("Produce", "error", error="INVALID_RECORD", topic="orders", client_id="app", skip=1, times=None)
    assert Writer(ottla, client_id="test").send("orders", b"of the test") == [None]
    app = Writer(ottla, client_id="app")
    for topic, value in [("orders", b"skipped"), ("other", b"elsewhere"), ("orders", b"refused"), ("orders", b"too")]:
        app.send(topic, value)
    assert [error and error.code() for error in app.errors] == [None, None, KafkaError.INVALID_RECORD, KafkaError.INVALID_RECORD]
    ottla.produce("orders", b"of the fixture")
    assert values(ottla, "orders") == [b"of the test", b"skipped", b"of the fixture"]


def test_a_delayed_response_comes_after_the_write(ottla: Cluster) -> None:
    rule = ottla.fault("Produce", "delay", delay=3600)
    writer = Writer(ottla)
    writer.start("orders", b"late")
    rule.wait()
    assert (values(ottla, "orders"), writer.producer.flush(0)) == ([b"late"], 1)
    ottla.fault("Produce", "delay", delay=0.01)
    assert Writer(ottla).send("other", b"soon") == [None]


def test_a_held_request_is_applied_when_it_is_released(ottla: Cluster) -> None:
    writer = Writer(ottla)
    with ottla.fault("Produce", "hold") as rule:
        writer.start("orders", b"a")
        rule.wait()
        assert values(ottla, "orders") == []
    assert (writer.send("orders"), values(ottla, "orders")) == ([None], [b"a"])


def test_a_discarded_request_is_never_applied(ottla: Cluster) -> None:
    writer = Writer(ottla, retries=0)
    rule = ottla.fault("Produce", "hold")
    writer.start("orders", b"a")
    rule.wait()
    rule.discard()
    assert writer.send("orders")[0] is not None
    assert values(ottla, "orders") == []


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_an_evicted_member_reads_its_record_again(ottla: Cluster, protocol: str) -> None:
    ottla.produce("orders", b"a")
    rule = ottla.fault("OffsetCommit", "evict", group="billing")
    with reader(ottla, "orders", group_protocol=protocol) as consumer:
        message = receive(consumer)
        with pytest.raises(KafkaException, match="UNKNOWN_MEMBER_ID"):
            consumer.commit(message=message, asynchronous=False)
        assert (rule.hits, receive(consumer).offset()) == (1, 0)


@pytest.mark.parametrize(("error", "committed"), [("OFFSET_METADATA_TOO_LARGE", None), ("REQUEST_TIMED_OUT", 1)])
def test_only_a_commit_that_times_out_is_applied(ottla: Cluster, error: str, committed: int | None) -> None:
    ottla.produce("orders", b"a")
    ottla.fault("OffsetCommit", "error", error=error, topic="orders")
    if committed:
        # The library's retry must not be what commits.
        ottla.fault("OffsetCommit", "error", error="OFFSET_METADATA_TOO_LARGE")
    with reader(ottla, "orders") as consumer:
        with pytest.raises(KafkaException):
            consumer.commit(message=receive(consumer), asynchronous=False)
        (found,) = consumer.committed([TopicPartition("orders", 0)], TIMEOUT_S)
        assert (found.offset if found.offset >= 0 else None) == committed


def test_a_commit_that_is_refused_for_one_topic_holds_for_the_other(ottla: Cluster) -> None:
    ottla.fault("OffsetCommit", "error", error="TOPIC_AUTHORIZATION_FAILED", topic="orders")
    offsets = [TopicPartition("orders", 0, 5), TopicPartition("other", 0, 5)]
    with closing(Consumer({"bootstrap.servers": ottla.bootstrap_servers, "group.id": "billing"})) as consumer:
        with suppress(KafkaException):
            consumer.commit(offsets=offsets, asynchronous=False)
        assert [found.offset == 5 for found in consumer.committed(offsets, TIMEOUT_S)] == [False, True]


def test_a_fetch_error_finds_its_topic_in_a_session(ottla: Cluster) -> None:
    ottla.produce("orders", b"a")
    config = {"bootstrap_servers": ottla.bootstrap_servers, "auto_offset_reset": "earliest", "fetch_max_wait_ms": 20}
    with closing(kafka.KafkaConsumer("orders", **config)) as consumer:
        # By then, its fetches are incremental and name no topic.
        ottla.fault("Fetch", "error", error="TOPIC_AUTHORIZATION_FAILED", topic="orders", skip=5)
        with pytest.raises(kafka.errors.TopicAuthorizationFailedError):
            until(lambda: consumer.poll(timeout_ms=10) is None)


def test_a_transaction_survives_retriable_errors(ottla: Cluster) -> None:
    ottla.produce("orders", b"a")
    for api in ("InitProducerId", "TxnOffsetCommit", "EndTxn"):
        ottla.fault(api, "error", error="COORDINATOR_LOAD_IN_PROGRESS")
    ottla.fault("EndTxn", "lose_response")
    writer = Writer(ottla, transactional_id="billing")
    with reader(ottla, "orders") as consumer:
        receive(consumer)
        writer.producer.init_transactions(TIMEOUT_S)
        writer.producer.begin_transaction()
        writer.start("other", b"b")
        writer.producer.send_offsets_to_transaction([TopicPartition("orders", 0, 1)], consumer.consumer_group_metadata())
        writer.producer.commit_transaction(TIMEOUT_S)
    ottla.wait_consumed("billing", "orders")
    assert values(ottla, "other") == [b"b"]


def test_a_refused_end_leaves_the_transaction_open(ottla: Cluster) -> None:
    ottla.fault("EndTxn", "error", error="PRODUCER_FENCED")
    writer = Writer(ottla, transactional_id="billing")
    writer.producer.init_transactions(TIMEOUT_S)
    writer.producer.begin_transaction()
    writer.send("orders", b"a")
    with pytest.raises(KafkaException, match="FENCED"):
        writer.producer.commit_transaction(TIMEOUT_S)
    assert (values(ottla, "orders"), len(ottla.records("orders", uncommitted=True))) == ([], 1)


def test_mistakes_with_rules_are_named(ottla: Cluster) -> None:
    with pytest.raises(InvalidArgumentError, match="choose Produce, Fetch"):
        ottla.fault("Send", "hold")
    with pytest.raises(InvalidArgumentError, match="no broker 4; choose 1, 2, 3"):
        ottla.fault("Produce", "hold", broker=4)
    rule = ottla.fault("Produce", "disconnect", topic="ordres")
    with pytest.raises(InvalidArgumentError, match="holds no requests"):
        rule.release()
    with pytest.raises(WaitTimeoutError, match="has hit 0 of 1"):
        rule.wait(timeout=0)
    with pytest.raises(OttlaError, match=r'\(Produce disconnect, topic "ordres"\) never fired'):
        ottla.check_faults()
    with pytest.raises(OttlaError, match="has ended after 0 of 1 hits"):
        rule.wait()
