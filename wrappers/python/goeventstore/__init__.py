"""A KurrentDB (EventStoreDB) compatible server for tests."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import subprocess
import sys
import threading
import time
from collections import deque
from pathlib import Path
from typing import Any, Literal

__all__ = ["Error", "Server", "start"]

_PROGRAM = str(Path(__file__).absolute().with_name("eventstore.exe" if os.name == "nt" else "eventstore"))


class Error(Exception):
    """The server did not start, or it refused a fault."""


class Server:
    """A running server, as returned by start. A with statement stops it."""

    connection_string: str
    faults_url: str | None

    def __init__(self, flags: list[str], faults: bool, timeout: float) -> None:
        # The server exits when its standard input closes, which also happens when this process is killed.
        command, pipe = [_PROGRAM, "dev", "--exit-with-stdin", *flags], subprocess.PIPE
        self._process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe)
        if sys.platform != "win32" and self._process.stdin:  # a fork must not keep the pipe open
            os.register_at_fork(after_in_child=self._process.stdin.close)
        self._messages: deque[str] = deque(maxlen=100)
        self._forwarder = threading.Thread(target=self._forward_stderr, daemon=True)
        self._forwarder.start()
        killer = threading.Timer(timeout, self._process.kill)
        deadline = time.monotonic() + timeout
        killer.start()
        try:
            assert self._process.stdout
            lines = [self._process.stdout.readline().decode().rstrip("\n") for _ in range(2 if faults else 1)]
        except BaseException:  # such as KeyboardInterrupt
            self.stop()
            raise
        finally:
            killer.cancel()
        if (late := time.monotonic() >= deadline) or not all(lines):
            self.stop()
            reason = f"not ready after {timeout} s" if late else f"exit code {self._process.returncode}"
            raise Error(f"eventstore dev did not start ({reason}): {''.join(self._messages).strip()}")
        self.connection_string, self.faults_url = lines[0], lines[1] if faults else None

    def _forward_stderr(self) -> None:
        for line in self._process.stderr or ():
            if line.startswith(b"TCP: "):  # every server prints that address
                continue
            self._messages.append(line.decode(errors="replace"))
            with contextlib.suppress(Exception):  # the pipe must be drained even if sys.stderr is closed
                sys.stderr.write(self._messages[-1])

    def fault(self, route: str) -> dict[str, Any]:
        """Call a fault route, such as "/nodes/leader/kill", and return the state once the fault is in effect.

        The route "/" only returns the state. Raises Error with the server's message if it refuses.
        """
        if not self.faults_url:
            raise Error(f"fault {route}: start the server with faults=True")
        if not route.startswith("/"):
            raise Error(f"fault {route}: a route must start with /")
        if self._process.poll() is not None:  # its port may have a new owner
            raise Error(f"fault {route}: the server has stopped")
        # Unlike urllib, http.client never uses a proxy.
        with contextlib.closing(http.client.HTTPConnection(self.faults_url.split("/")[2], timeout=120)) as connection:
            connection.request("GET" if route == "/" else "POST", route)
            response, body = connection.getresponse(), {}
            with contextlib.suppress(ValueError):
                body = json.load(response)
        if response.status != 200 or not body:
            raise Error(f"fault {route}: {body.get('error', f'HTTP status {response.status}')}")
        return body

    def stop(self) -> None:
        """Stop the server and wait until it has exited. It is safe to call more than once."""
        with self._process as process:  # closes the pipes
            assert process.stdin
            process.stdin.close()
            if os.name != "nt":  # a fork in native code may hold the pipe open
                process.terminate()
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()
            self._forwarder.join()

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


def start(
    *,
    cluster: int | None = None,
    faults: bool = False,
    tls: bool = False,
    dialect: str | None = None,
    db: str | os.PathLike[str] | None = None,
    port: int = 0,
    faults_port: int | None = None,
    log: Literal["text", "json", "off"] = "off",
    timeout: float = 60,
) -> Server:
    """Start a server and return when it is ready. It exits with this process at the latest.

    timeout limits the startup time, in seconds. The other arguments correspond to flags of "eventstore dev".
    Raises Error with the program's message if the start fails.
    """
    values = dict(cluster=cluster, dialect=dialect, db=db and os.fspath(db), port=port, faults_port=faults_port)
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in values.items() if value is not None]
    return Server([*flags, f"--log={log}"] + ["--faults"] * faults + ["--tls"] * tls, faults, timeout)
