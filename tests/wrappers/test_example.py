import goeventstore
import pytest

from app import Client  # your code, which passes the connection string to KurrentDBClient


def test_an_order_is_stored(eventstore):
    client = Client(eventstore.connection_string)
    client.append("order-7", "placed")
    assert client.event_types() == ["placed"]


@pytest.mark.eventstore(cluster=3, faults=True)
def test_another_node_becomes_the_leader(eventstore):
    before = eventstore.fault("/")
    after = eventstore.fault("/elect")
    assert after["leader"] not in (before["leader"], None)


def test_without_the_fixture():
    with goeventstore.start(faults=True) as server:
        client = Client(server.connection_string)
        client.append("order-7", "placed")
        server.fault("/reset")
        assert client.event_types() == []
