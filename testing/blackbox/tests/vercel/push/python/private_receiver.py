"""Serves a module's subscribers with Vercel's receiver behind VerifyPushes. The path /echo returns the body.

Usage: python private_receiver.py MODULE PORT
"""

import importlib
import os
import socket
import sys

import uvicorn
from millpond_vercel import Receive, Scope, Send, VerifyPushes
from notes import note
from vercel_runtime.workers import bootstrap_queue_service_app


def main() -> None:
    module, port = sys.argv[1:]
    sys.path.insert(0, os.getcwd())
    importlib.import_module(module)
    receiver = bootstrap_queue_service_app()

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        if scope.get("path") != "/echo":
            await receiver(scope, receive, send)
            return
        body, more = b"", True
        while more:
            part = await receive()
            body, more = body + part["body"], part["more_body"]
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": body})

    listener = socket.create_server(("127.0.0.1", int(port)))
    note("ready", port=listener.getsockname()[1])
    uvicorn.Server(uvicorn.Config(VerifyPushes(app), lifespan="on")).run([listener])


if __name__ == "__main__":
    main()
