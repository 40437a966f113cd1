"""The eventstore fixture. pytest loads this module through an entry point."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from . import Server, start


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers", "eventstore(**options): arguments of goeventstore.start for the eventstore fixture"
    )


@pytest.fixture
def eventstore(request: pytest.FixtureRequest) -> Iterator[Server]:
    """A new server for this test. Set its options with @pytest.mark.eventstore(cluster=3, faults=True)."""
    marker = request.node.get_closest_marker("eventstore")
    with start(*marker.args, **marker.kwargs) if marker else start() as server:
        yield server
