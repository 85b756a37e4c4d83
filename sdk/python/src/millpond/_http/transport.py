"""HTTP over TCP or a Unix socket, blocking or with aiohttp. Nothing here retries."""

import asyncio
import os
import ssl
from collections.abc import AsyncGenerator
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from .._clock import now
from .._errors import MillpondError
from .blocking import Pool, Response

if TYPE_CHECKING:
    import aiohttp

_ASYNC_CONNECTIONS_MAX = 128
# The sessions of a parent process. Finalizing one would change the epoll set that the parent still uses.
_inherited: list[object] = []


class Transport:
    """The connections to one server. Threads share them, but event loops and forked processes get their own."""

    def __init__(self, origin: str, socket_path: str | None = None) -> None:
        self.origin = origin
        self.socket_path = socket_path
        self._pid = os.getpid()
        self._pool: Pool | None = None
        self._sessions: dict[
            tuple[asyncio.AbstractEventLoop, bool], tuple[aiohttp.ClientSession, AsyncGenerator[None, None]]
        ] = {}

    def pool(self) -> Pool:
        self._leave_parent()
        pool = self._pool = self._pool or Pool(self.origin, self.socket_path)
        return pool

    async def session(self, long_poll: bool) -> "aiohttp.ClientSession":
        """Returns a session of the running loop. Long polls have their own, so that they delay no other call."""
        # Importing it takes longer than the rest of the SDK, and many programs make no async call.
        import aiohttp

        self._leave_parent()
        key = (asyncio.get_running_loop(), long_poll)
        if key not in self._sessions:
            limit = 0 if long_poll else _ASYNC_CONNECTIONS_MAX
            path = self.socket_path
            connector = aiohttp.UnixConnector(path, limit=limit) if path else aiohttp.TCPConnector(limit=limit)
            session = aiohttp.ClientSession(
                connector=connector, cookie_jar=aiohttp.DummyCookieJar(), timeout=aiohttp.ClientTimeout()
            )

            async def close_with_loop() -> AsyncGenerator[None, None]:
                # A loop finalizes its async generators when it shuts down, so applications need not close the client.
                try:
                    yield
                finally:
                    if session in self._sessions.get(key, ()):
                        self._sessions.pop(key, None)
                    await session.close()

            self._sessions[key] = (session, closer := close_with_loop())
            await anext(closer)
            # A loop that the application closes by hand does not finalize them.
            for stale in [each for each in list(self._sessions) if each[0].is_closed()]:
                if entry := self._sessions.pop(stale, None):
                    await entry[0].close()
        return self._sessions[key][0]

    def close(self) -> None:
        self._leave_parent()
        pool, self._pool = self._pool, None
        if pool:
            pool.close()
        # An idle loop, such as that of `drain`, can outlive this client. It closes its sessions when it next runs.
        for key in list(self._sessions):
            loop = key[0]
            if not loop.is_running() and not loop.is_closed() and (entry := self._sessions.pop(key, None)):
                with suppress(RuntimeError):
                    loop.call_soon_threadsafe(_start_closing, entry[1])

    async def aclose(self) -> None:
        self.close()
        for (loop, _), (_, closer) in list(self._sessions.items()):
            if loop is asyncio.get_running_loop():
                await closer.aclose()

    def _leave_parent(self) -> None:
        # uWSGI forks without running Python's fork hooks.
        if self._pid != os.getpid():
            _inherited.append(self._sessions)
            self._pool, self._sessions, self._pid = None, {}, os.getpid()


def _start_closing(closer: AsyncGenerator[None, None]) -> None:
    # The loop refers to the task until the sockets have closed.
    _ = asyncio.ensure_future(closer.aclose())


@dataclass(slots=True)
class Exchange:
    """One request."""

    transport: Transport
    method: str
    path: str
    headers: dict[str, str]
    body: bytes | None
    timeout: float
    long_poll: bool

    def run(self) -> Response:
        pool, deadline, stream = self.transport.pool(), now() + self.timeout, None
        try:
            stream = pool.connect(deadline)
            return pool.request(stream, f"{self.method} {self.path}", self.headers, self.body or b"", deadline)
        except OSError as error:
            raise self._failure(error, sent=stream is not None) from None

    async def arun(self) -> Response:
        import aiohttp

        session = await self.transport.session(self.long_poll)
        url = self.transport.origin + self.path
        try:
            async with (
                asyncio.timeout(self.timeout),
                session.request(self.method, url, data=self.body, headers=self.headers, allow_redirects=False) as reply,
            ):
                retry_after, location = reply.headers.get("retry-after", ""), reply.headers.get("location", "")
                return Response(reply.status, await reply.read(), retry_after, location)
        except aiohttp.ClientConnectorError as error:
            raise self._failure(error.__cause__ or error, sent=False) from None
        except (aiohttp.ClientError, OSError) as error:
            raise self._failure(error, sent=True) from None

    def _failure(self, error: BaseException, *, sent: bool) -> MillpondError:
        server = self.transport.socket_path or self.transport.origin
        reason = str(error) or "timed out"
        untrusted = isinstance(error, ssl.SSLCertVerificationError)
        if not sent:
            return MillpondError("unreachable", f"cannot connect to {server}: {reason}", retryable=not untrusted)
        return MillpondError(
            "connection_lost", f"no response from {server}: {reason}", retryable=True, effect="unknown"
        )
