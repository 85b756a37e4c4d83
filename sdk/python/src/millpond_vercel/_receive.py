"""The ASGI app that delivers pushes to the subscribers of `vercel-queue`. It never delivers an unverified one."""

import logging
import os

from ._verify import App, Receive, Scope, Send, _is_callback, _keys, _Rejection, _respond, _verified_body

log = logging.getLogger("millpond.vercel")

NO_SECRET = 500, "MILLPOND_SIGNING_SECRET is not set: set it to the output of `millpond signing-secret show`"
NO_SUBSCRIBERS = 500, "no subscriber is registered: import the modules that declare them"
NOT_A_PUSH = 400, "the request is not a queue push: it needs the header `ce-type: com.vercel.queue.v2beta`"


class ReceivePushes:
    """An ASGI app that verifies each push with MILLPOND_SIGNING_SECRET, and runs its `vercel.queue` subscriber.

    Given `app`, it is middleware: it takes the pushes to any path, and passes on other requests and lifespan events.
    """

    def __init__(self, app: App | None = None) -> None:
        if app is not None and not callable(app):
            raise TypeError(f"app must be an ASGI app, not {app!r}")
        # Imported here, because VerifyPushes does not need it.
        try:
            import vercel.queue
        except ModuleNotFoundError as error:
            error.add_note("ReceivePushes needs Vercel's SDK: pip install vercel-queue")
            raise
        # The secret is read later, because `millpond deploy` imports the module without it.
        self._sdk = vercel.queue
        self.app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http" and _is_callback(scope):
            await self._deliver(scope, receive, send)
        elif self.app is not None:
            await self.app(scope, receive, send)
        elif scope["type"] == "lifespan":
            await self._lifespan(receive, send)
        elif scope["type"] == "websocket":
            await send({"type": "websocket.close"})
        else:
            await _respond(send, *NOT_A_PUSH)

    async def _deliver(self, scope: Scope, receive: Receive, send: Send) -> None:
        headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in scope["headers"]}
        try:
            body = await _verified_body(scope, receive, _required_keys())
        except _Rejection as rejection:
            await _respond(send, *rejection.args)
            return
        try:
            await self._sdk.accept_and_handle(body, headers)
        except Exception as error:
            log.exception(
                "message %s of topic %s failed", headers.get("ce-vqsmessageid"), headers.get("ce-vqsqueuename")
            )
            # Only the signer gets this far, and it shows the text in `millpond trigger pushes`.
            await _respond(send, 500, f"{type(error).__name__}: {error}")
            return
        await send({"type": "http.response.start", "status": 204, "headers": []})
        await send({"type": "http.response.body", "body": b""})

    async def _lifespan(self, receive: Receive, send: Send) -> None:
        await receive()
        # An app that can only reject pushes would use up their attempts.
        try:
            _required_keys()
            if not self._sdk.get_subscriptions():
                raise _Rejection(*NO_SUBSCRIBERS)
        except _Rejection as rejection:
            _, reason = rejection.args
            await send({"type": "lifespan.startup.failed", "message": reason})
            return
        await send({"type": "lifespan.startup.complete"})
        await receive()
        await send({"type": "lifespan.shutdown.complete"})


def _required_keys() -> list[bytes]:
    secrets = os.environ.get("MILLPOND_SIGNING_SECRET")
    if secrets is None:
        raise _Rejection(*NO_SECRET)
    return _keys(secrets)
