"""Prints the pickles that a task of the release on PYTHONPATH can write. It needs MILLPOND_BINARY."""

import json
import pickle
from collections import UserDict
from types import SimpleNamespace

from millpond import Millpond, current_job, current_step

app = Millpond(inline=True)
objects = {}


class Headers(UserDict):
    pass


def fail():
    raise ValueError(SimpleNamespace(status=503), Headers(Retry="1"))


@app.task
def task():
    job = current_job()
    job.emit("chunk")
    try:
        job.step("pay", fail)
    except ValueError as error:
        objects["error_arguments"] = error.args
    job.step("pay", lambda: objects.update(repeated_step=current_step()))
    if not job.retry_count:
        raise KeyError


id = task.enqueue().id
app.close()
# A used connection cannot be pickled, so a new client gets the inline job.
other = Millpond(url="http://127.0.0.1:1")
other._client.inline_steps = app._client.inline_steps
other._client.inline_streams = app._client.inline_streams
other._client.inline_steps[id]._server = other._client.own
objects["inline_job"] = (other, id)
print(json.dumps({name: pickle.dumps(each, 0).decode("latin-1") for name, each in objects.items()}, indent=2))
