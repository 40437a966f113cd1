from __future__ import annotations

import contextlib
import http.server
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import goeventstore
import pytest
from goeventstore import Error, Server, start

from app import Client


@pytest.fixture
def db(tmp_path: Path) -> Path:
    """Only one server can have a directory open, so a start shows whether the last server has exited."""
    return tmp_path / "späce 日本"


def replace_program(monkeypatch: pytest.MonkeyPatch, directory: Path, script: str) -> None:
    program = directory / "program"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    monkeypatch.setattr(goeventstore, "_PROGRAM", str(program))


def test_the_default_filter_of_the_official_client(eventstore: Server) -> None:
    client = Client(eventstore.connection_string)
    kept, excluded = ["placed", "Results", "PersistentConfig", "a$b"], ["Result", "PersistentConfig1", "$private"]
    for event_type in excluded + kept:
        client.append("order-7", event_type)
    assert client.event_types() == kept
    assert set(client.event_types(None)) >= {*kept, *excluded}


@pytest.mark.parametrize("turn", [1, 2])
def test_each_test_gets_an_empty_server(eventstore: Server, turn: int) -> None:
    client = Client(eventstore.connection_string)
    client.append("order-7", f"turn{turn}")
    assert client.event_types() == [f"turn{turn}"]


@pytest.mark.eventstore(tls=True, dialect="23.10", faults=True, faults_port=0, log="json")
def test_the_marker_sets_options(eventstore: Server) -> None:
    assert "tlscafile=" in eventstore.connection_string.lower()
    assert eventstore.fault("/")["connectionString"] == eventstore.connection_string


def test_stop_waits_for_the_exit_and_can_be_repeated(db: Path) -> None:
    with start(db=db) as server:
        assert server.faults_url is None
        Client(server.connection_string).append("order-7", "placed")
        with pytest.raises(Error, match=r"did not start \(exit code 1\): .*späce 日本"):
            start(db=db)
    server.stop()
    with start(db=db) as server:
        assert Client(server.connection_string).event_types() == ["placed"]


@pytest.mark.parametrize("faults", [False, True])
def test_a_failed_start_has_the_message_of_the_program(faults: bool) -> None:
    with pytest.raises(Error, match=r"(?s)did not start \(exit code [12]\): .*nonsense"):
        start(dialect="nonsense", faults=faults)


def test_a_start_has_a_time_limit(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    replace_program(monkeypatch, tmp_path, "exec sleep 1000")
    with pytest.raises(Error, match=r"not ready after 0\.05 s"):
        start(timeout=0.05)


def test_a_long_log_is_forwarded_and_does_not_block(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    flood = "yes 123456789 | head -n 100000 >&2"
    replace_program(monkeypatch, tmp_path, f"trap '' TERM; {flood}; echo ready; {flood}; exec cat")
    start().stop()
    assert len(capsys.readouterr().err) == 2_000_000


def wait_for_the_exit(db: Path) -> None:
    for _ in range(600):
        with contextlib.suppress(Error), start(db=db):
            return
        time.sleep(0.1)
    pytest.fail("the server still has the directory open")


@pytest.mark.parametrize(("then", "code"), [("pass", 0), ("os.kill(os.getpid(), 9)", -signal.SIGKILL)])
def test_the_server_exits_with_its_parent(db: Path, then: str, code: int) -> None:
    script = f"import goeventstore, os, sys; goeventstore.start(db=sys.argv[1]); {then}"
    parent = subprocess.run([sys.executable, "-c", script, db], capture_output=True, timeout=120)
    assert (parent.returncode, parent.stderr) == (code, b"")
    wait_for_the_exit(db)


def test_a_fork_does_not_keep_the_server(db: Path) -> None:
    script = "import goeventstore, os, sys; goeventstore.start(db=sys.argv[1]); os.fork() or os.read(0, 1); os._exit(0)"
    with subprocess.Popen([sys.executable, "-c", script, db], stdin=subprocess.PIPE) as parent:  # the fork reads it
        assert parent.wait(120) == 0
        wait_for_the_exit(db)


@pytest.mark.eventstore(faults=True)
def test_a_refused_fault_has_the_message_of_the_server(eventstore: Server) -> None:
    with pytest.raises(Error, match=r"^fault /projections/delay\?by=nonsense: .*nonsense"):
        eventstore.fault("/projections/delay?by=nonsense")
    eventstore.stop()
    with pytest.raises(Error, match="the server has stopped"):
        eventstore.fault("/reset")


@pytest.mark.eventstore(faults=True)
def test_a_route_needs_its_slash(eventstore: Server) -> None:
    with pytest.raises(Error, match="must start with /"):
        eventstore.fault("reset")


def test_a_fault_needs_the_option(eventstore: Server) -> None:
    with pytest.raises(Error, match="faults=True"):
        eventstore.fault("/reset")


@pytest.mark.eventstore(faults=True)
def test_a_fault_uses_no_proxy(eventstore: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    with http.server.HTTPServer(("127.0.0.1", 0), http.server.BaseHTTPRequestHandler) as proxy:  # refuses each request
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{proxy.server_port}")
        monkeypatch.setenv("no_proxy", "")
        try:
            assert eventstore.fault("/reset")["nodes"][0]["running"]
        finally:
            proxy.shutdown()


def test_the_package_needs_no_pytest() -> None:
    script = "import sys; sys.modules['pytest'] = None; import goeventstore; goeventstore.start().stop()"
    subprocess.run([sys.executable, "-c", script], check=True, timeout=120)


def test_the_command_is_installed() -> None:
    command = os.path.join(sys.prefix, "bin", "eventstore")
    assert b"--exit-with-stdin" in subprocess.check_output([command, "dev", "--help"])
    assert subprocess.run([command, "--nonsense"], capture_output=True).returncode == 2
