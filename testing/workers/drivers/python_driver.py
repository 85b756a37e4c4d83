"""The application of the Python worker. README.md describes the protocol."""

import json
import os
import select
import socket
import time

from millpond import Millpond, current_job

app = Millpond(url=os.environ["SERVER_URL"])


@app.task(queue="q")
def handle() -> str:
    job = current_job()
    with socket.create_connection(("127.0.0.1", int(os.environ["CONTROL_PORT"]))) as control:
        control.sendall(f"{job.id}\n".encode())
        # Unbuffered, so that `select` sees every command that is still unread.
        commands = control.makefile("rb", buffering=0)
        is_aborted = False
        while True:
            if job.cancelled and not is_aborted:
                is_aborted = True
                control.sendall(b"aborted\n")
            if not select.select([control], [], [], 0.05)[0]:
                continue
            match json.loads(commands.readline()):
                case ["return", str(text)]:
                    return text
                case ["throw", text]:
                    raise RuntimeError(text)
                case ["log", text]:
                    job.log(text)
                case ["step", text]:
                    job.step(text, lambda: control.sendall(b"step\n"))
                case ["steps"]:
                    while True:
                        job.using(retries=1).step("poll", time.sleep, 0.25)
                case ["parents"]:
                    job.parent_outputs()
                case ["add"] if job.batch:
                    job.batch.add([handle.using(delay=3600).prepare()])
