"""Ordinary tests of the eight applications, which know nothing of faults. All pass without chaos.

A failure's message names its symptom, so that `chaos.py` can tell a bug that was found from any other failure.
"""

from collections import Counter
from collections.abc import Callable, Sequence

import pytest
from ottla import Cluster

import applications as apps

ORDERS = [f"order-{number}".encode() for number in range(5)]


def assert_each_once(found: Counter[bytes]) -> None:
    assert set(found) == set(ORDERS), "symptom: lost"
    assert found == Counter(ORDERS), "symptom: duplicated"


def values(ottla: Cluster, topic: str) -> Counter[bytes]:
    return Counter(record.value or b"" for record in ottla.records(topic))


@pytest.mark.parametrize("send", [apps.send_without_idempotence, apps.send_with_acks_1, apps.send_idempotently])
def test_each_order_is_stored_once(ottla: Cluster, send: Callable[[str, Sequence[bytes]], None]) -> None:
    ottla.create_topics("orders")
    send(ottla.bootstrap_servers, ORDERS)
    assert_each_once(values(ottla, "orders"))


@pytest.mark.parametrize(
    "service",
    [apps.count_each_delivery, apps.commit_before_the_work, apps.book_then_commit, apps.book_with_the_consumer_protocol],
)
def test_each_order_is_booked_once(ottla: Cluster, service: apps.Service) -> None:
    ottla.produce("orders", *ORDERS)
    with apps.running(service, ottla.bootstrap_servers) as ledger:
        ottla.wait_consumed("billing", "orders")
    assert_each_once(ledger)


@pytest.mark.parametrize("service", [apps.invoice_in_transactions])
def test_each_order_is_invoiced_once(ottla: Cluster, service: apps.Service) -> None:
    ottla.create_topics("orders", "invoices")
    ottla.produce("orders", *ORDERS)
    with apps.running(service, ottla.bootstrap_servers):
        ottla.wait_consumed("billing", "orders")
    assert_each_once(values(ottla, "invoices"))
