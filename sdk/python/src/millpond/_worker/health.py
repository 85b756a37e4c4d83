"""`--health-port`: serves `GET /healthz` from a thread, which still responds when the supervisor's loop is stuck.

The probe fails only if a restart would help, so never for an outage of the server. Its reasons have no job data.
A port in use is an error. With port 0, the worker prints the free port that it has chosen.
"""

import socket
import socketserver
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Any

from .._clock import now
from .leases import Leases
from .link import Link
from .pool import STUCK_AFTER, Pool
from .settings import StartError

_CONNECTIONS_MAX = 100
_READ_TIMEOUT = 5.0
_CLOSE_INTERVAL = 0.1


class Health:
    """The supervisor's latest finding."""

    def __init__(self) -> None:
        self._checked_at: float | None = None
        """None while the application is imported, which can take any time."""
        self._problem: str | None = None
        self._had_no_request_due_at = now()

    @property
    def problem(self) -> str | None:
        if self._checked_at is not None and now() - self._checked_at > STUCK_AFTER:
            return f"the worker's loop has not run for {STUCK_AFTER:g} s"
        return self._problem

    def note_waiting(self) -> None:
        """Notes a turn of the loop in which the worker is starting or stopping."""
        self._problem = None
        self._had_no_request_due_at = now()
        self._checked_at = now()

    def check(self, link: Link, leases: Leases, pool: Pool) -> None:
        # A job's heartbeats are a third of its `heartbeat` apart.
        if not pool.free and not any(lease.heartbeat <= STUCK_AFTER for lease in leases.held.values()):
            self._had_no_request_due_at = now()
        if now() - max(link.posted_at, self._had_no_request_due_at) > STUCK_AFTER:
            self._problem = f"the worker has tried no fetch or heartbeat for {STUCK_AFTER:g} s"
        else:
            self._problem = pool.problem
        self._checked_at = now()


@contextmanager
def serve_health(host: str | None, port: int) -> Iterator[Health]:
    try:
        listener = _listen(host, port)
    except (OSError, UnicodeError) as error:
        address = f"--health-port {port}" if host is None else f"--health-host {host} --health-port {port}"
        raise StartError(f"cannot listen on {address}: {error}") from None
    if port == 0:
        print(f"millpond: the health probe listens on port {listener.getsockname()[1]}", file=sys.stderr)
    with _Server(listener) as server:
        threading.Thread(
            target=server.serve_forever, args=[_CLOSE_INTERVAL], name="millpond-health", daemon=True
        ).start()
        try:
            yield server.health
        finally:
            server.shutdown()


def _listen(host: str | None, port: int) -> socket.socket:
    if host is not None:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        # For a name with both, such as localhost, IPv4 comes first.
        family, *_, address = min(found, key=lambda each: each[0] != socket.AF_INET)
        return socket.create_server(address, family=family)
    if socket.has_dualstack_ipv6():
        return socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True)
    return socket.create_server(("", port))


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, listener: socket.socket) -> None:
        super().__init__(listener.getsockname(), _Handler, bind_and_activate=False)
        self.socket.close()
        self.socket = listener
        self.health = Health()
        self._connections: set[object] = set()

    def verify_request(self, request: Any, client_address: Any) -> bool:
        """Keeps idle clients from using up the descriptors that heartbeats need."""
        self._connections.add(request)
        return len(self._connections) <= _CONNECTIONS_MAX

    def close_request(self, request: Any) -> None:
        self._connections.discard(request)
        super().close_request(request)


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    timeout = _READ_TIMEOUT

    def handle(self) -> None:
        # A probe that has timed out resets its connection.
        with suppress(OSError):
            super().handle()

    def do_GET(self) -> None:
        if self.path.partition("?")[0] != "/healthz":
            self._respond(HTTPStatus.NOT_FOUND, "not found: the probe is GET /healthz")
        elif problem := self.server.health.problem:
            self._respond(HTTPStatus.SERVICE_UNAVAILABLE, problem)
        else:
            self._respond(HTTPStatus.OK, "ok")

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, format: str, *args: Any) -> None:
        """Probes would fill the worker's log."""

    def _respond(self, status: HTTPStatus, text: str) -> None:
        body = f"{text}\n".encode()
        self.send_response_only(status)
        self.send_header("content-type", "text/plain; charset=utf-8")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)
