"""The arguments and names that commit c3d9a2b7 has added."""

from pathlib import Path

import pytest
from goeventstore import Error, Server, start


@pytest.mark.eventstore(cluster=3, faults=True, port=0, faults_port=0, log="off", timeout=60)
def test_a_cluster_with_faults(eventstore: Server) -> None:
    assert eventstore.faults_url
    state = eventstore.fault("/")
    assert state["connectionString"] == eventstore.connection_string
    assert len(state["nodes"]) == 3
    with pytest.raises(Error):
        eventstore.fault("/unknown")
    eventstore.stop()


def test_a_server_with_tls_and_a_directory(tmp_path: Path) -> None:
    with start(tls=True, dialect="23.10", db=tmp_path) as server:
        assert "tlsCAFile=" in server.connection_string
    assert (tmp_path / "eventstore.db").exists()
