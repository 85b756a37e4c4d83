"""ASGI middleware that verifies Millpond's push signatures: `app = VerifyPushes(app)`.

With MILLPOND_SIGNING_SECRET set, a queue callback reaches the app only if it has a valid signature. The file needs only
the standard library of Python 3.10, because it also ships as sdk/vercel-asgi/millpond_vercel.py, for apps to copy.
"""

import base64
import hmac
import json
import os
import re
import time
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

__all__ = ["VerifyPushes"]

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]

QUEUE_EVENT_PREFIX = b"com.vercel.queue."
SECRET = re.compile(r"whsec_((?:[A-Za-z0-9+/]{4}){8,}(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?)")
TOLERANCE_SECONDS = 5 * 60
# A push has at most 256 KiB. This is the limit of the Node preload.
BODY_BYTES_MAX = 1024 * 1024

UNSIGNED = 401, "the push signature is missing or does not match MILLPOND_SIGNING_SECRET"
STALE = 401, f"the push timestamp is more than {TOLERANCE_SECONDS} s from the app's clock"
TOO_LARGE = 413, f"the body exceeds {BODY_BYTES_MAX} bytes"
INCOMPLETE = 400, "the body is incomplete"
MISCONFIGURED = 500, "MILLPOND_SIGNING_SECRET is invalid: set it to the output of `millpond signing-secret show`"


class VerifyPushes:
    """A wrapper that rejects queue callbacks without a valid signature, and passes other requests to the app."""

    def __init__(self, app: App) -> None:
        self.app = app
        self._initial_secrets = os.environ.get("MILLPOND_SIGNING_SECRET")

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        # Read for each request, because the app may load a .env file after it creates the middleware.
        secrets = os.environ.get("MILLPOND_SIGNING_SECRET", self._initial_secrets)
        if secrets is None or not _is_callback(scope):
            await self.app(scope, receive, send)
            return
        if scope["type"] == "websocket":
            await send({"type": "websocket.close"})
            return
        try:
            body = await _verified_body(scope, receive, _keys(secrets))
        except _Rejection as rejection:
            await _respond(send, *rejection.args)
            return
        pending: list[Message] = [{"type": "http.request", "body": body, "more_body": False}]

        async def replay() -> Message:
            return pending.pop() if pending else await receive()

        await self.app(scope, replay, send)


class _Rejection(Exception):
    """The status and error text of a response."""


def _header_values(scope: Scope, name: bytes) -> list[bytes]:
    # WSGI adapters treat `ce_type` as `ce-type`.
    return [value for key, value in scope.get("headers", ()) if key.lower().replace(b"_", b"-") == name]


def _is_callback(scope: Scope) -> bool:
    """Returns whether the SDK could accept the request. It supports only CloudEvents binary mode."""
    return any(QUEUE_EVENT_PREFIX in value.lower() for value in _header_values(scope, b"ce-type"))


def _keys(secrets: str) -> list[bytes]:
    keys = []
    # An empty value is an error too: a failed command substitution must not turn verification off.
    for secret in re.split(r"[\s,]+", secrets.strip()):
        match = SECRET.fullmatch(secret)
        if match is None:
            raise _Rejection(*MISCONFIGURED)
        keys.append(base64.b64decode(match[1]))
    return keys


def _required_header(scope: Scope, name: bytes) -> bytes:
    values = _header_values(scope, name)
    if len(values) != 1:
        raise _Rejection(*UNSIGNED)
    return values[0]


async def _verified_body(scope: Scope, receive: Receive, keys: list[bytes]) -> bytes:
    message_id = _required_header(scope, b"webhook-id")
    timestamp = _required_header(scope, b"webhook-timestamp")
    signatures = _required_header(scope, b"webhook-signature").split(b" ")
    # The SDK reads the message ID from a header that the signature does not cover.
    if _required_header(scope, b"ce-vqsmessageid") != message_id or not re.fullmatch(rb"\d{1,15}", timestamp):
        raise _Rejection(*UNSIGNED)
    _check_age(timestamp)
    body = await _read_body(receive)
    # Checked again, so that a slow body cannot extend the time in which a push can be replayed.
    _check_age(timestamp)
    signed = b".".join([message_id, timestamp, body])
    for key in keys:
        expected = b"v1," + base64.b64encode(hmac.digest(key, signed, "sha256"))
        if any(hmac.compare_digest(given, expected) for given in signatures):
            return body
    raise _Rejection(*UNSIGNED)


def _check_age(timestamp: bytes) -> None:
    if abs(time.time() - int(timestamp)) > TOLERANCE_SECONDS:
        raise _Rejection(*STALE)


async def _read_body(receive: Receive) -> bytes:
    body = bytearray()
    while True:
        message = await receive()
        if message["type"] != "http.request":
            raise _Rejection(*INCOMPLETE)
        chunk = message.get("body", b"")
        if len(body) + len(chunk) > BODY_BYTES_MAX:
            raise _Rejection(*TOO_LARGE)
        body += chunk
        if not message.get("more_body", False):
            return bytes(body)


async def _respond(send: Send, status: int, error: str) -> None:
    body = json.dumps({"error": error}).encode()
    headers = [(b"content-type", b"application/json"), (b"content-length", str(len(body)).encode())]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})
