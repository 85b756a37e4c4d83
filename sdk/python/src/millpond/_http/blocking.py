"""Blocking HTTP/1.1 on kept-alive sockets, parsed by llhttp. `http.client` would take most of an enqueue's CPU time."""

import selectors
import socket
import ssl
import weakref
from collections import deque
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import urlsplit

from httptools import HttpParserError, HttpParserUpgrade, HttpResponseParser

from .._clock import now

_IDLE_CONNECTIONS_MAX = 256
# Below the time after which load balancers and NATs forget a connection without closing it.
_IDLE_SECONDS_MAX = 30


class Response(NamedTuple):
    status: int
    body: bytes
    retry_after: str
    """This and the next are headers, and empty if they are missing."""
    location: str


class _Reader:
    """The parser's callbacks."""

    def __init__(self) -> None:
        self.parser = HttpResponseParser(self)
        self.status = 0
        self.chunks: list[bytes] = []
        self.headers: dict[bytes, bytes] = {}
        self.keeps_alive = self.is_complete = False

    def on_header(self, name: bytes, value: bytes) -> None:
        self.headers[name.lower()] = value

    def on_headers_complete(self) -> None:
        self.status, self.keeps_alive = self.parser.get_status_code(), self.parser.should_keep_alive()

    def on_body(self, chunk: bytes) -> None:
        self.chunks.append(chunk)

    def on_message_complete(self) -> None:
        self.is_complete = self.status >= 200

    def read(self, stream: socket.socket, deadline: float) -> None:
        try:
            while not self.is_complete:
                stream.settimeout(_time_left(deadline))
                if data := stream.recv(1 << 16):
                    self.parser.feed_data(data)
                elif self.status < 200 or self.headers.keys() & {b"content-length", b"transfer-encoding"}:
                    raise ConnectionError("the connection was closed")
                else:
                    return
        except (HttpParserError, HttpParserUpgrade) as error:
            raise ConnectionError(f"the response is not HTTP: {error}") from None
        finally:
            # The cycle would keep the body until a garbage collection.
            del self.parser


class Pool:
    """Every failure is an `OSError`."""

    def __init__(self, origin: str, socket_path: str | None) -> None:
        self._url = urlsplit(origin)
        self._socket_path = socket_path
        self._tls = ssl.create_default_context() if self._url.scheme == "https" else None
        self._idle: deque[tuple[socket.socket, float]] = deque()
        weakref.finalize(self, _close_all, self._idle)

    def connect(self, deadline: float) -> socket.socket:
        with suppress(IndexError):
            while True:
                stream, since = self._idle.pop()
                if now() - since < _IDLE_SECONDS_MAX and not _is_closed(stream):
                    return stream
                stream.close()
        if self._socket_path:
            stream = socket.socket(socket.AF_UNIX)
        else:
            port = self._url.port or (443 if self._tls else 80)
            stream = socket.create_connection((self._url.hostname, port), _time_left(deadline))
        try:
            stream.settimeout(_time_left(deadline))
            if self._socket_path:
                stream.connect(self._socket_path)
            else:
                stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return self._tls.wrap_socket(stream, server_hostname=self._url.hostname) if self._tls else stream
        except BaseException:
            stream.close()
            raise

    def request(
        self, stream: socket.socket, line: str, headers: dict[str, str], body: bytes, deadline: float
    ) -> Response:
        """Takes the connection back. The method and path in `line`, and the headers, must be printable ASCII."""
        fields = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        head = f"{line} HTTP/1.1\r\nhost: {self._url.netloc}\r\ncontent-length: {len(body)}\r\n{fields}\r\n"
        response, is_reusable = _Reader(), False
        try:
            stream.settimeout(_time_left(deadline))
            # A server can refuse a large body and close the connection before it has read it.
            with suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
                stream.sendall(head.encode() + body)
            response.read(stream, deadline)
            is_reusable = response.keeps_alive and response.status < 300
        finally:
            if is_reusable and len(self._idle) < _IDLE_CONNECTIONS_MAX:
                self._idle.append((stream, now()))
            else:
                stream.close()
        return Response(
            response.status,
            b"".join(response.chunks),
            response.headers.get(b"retry-after", b"").decode("latin-1"),
            response.headers.get(b"location", b"").decode("latin-1"),
        )

    def close(self) -> None:
        _close_all(self._idle)


def _time_left(deadline: float) -> float:
    if (seconds := deadline - now()) <= 0:
        raise TimeoutError
    return seconds


def _is_closed(stream: socket.socket) -> bool:
    """An idle connection is readable only at its end."""
    with getattr(selectors, "PollSelector", selectors.SelectSelector)() as selector:
        selector.register(stream, selectors.EVENT_READ)
        return bool(selector.select(0))


def _close_all(idle: deque[tuple[socket.socket, float]]) -> None:
    with suppress(IndexError):
        while True:
            idle.pop()[0].close()
