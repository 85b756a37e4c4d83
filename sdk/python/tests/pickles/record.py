"""Prints the pickles of the release on PYTHONPATH. Protocol 0 is text, so a test can replace addresses and paths."""

import json
import os
import pickle

from millpond import Millpond

os.environ["MILLPOND_SOCKET_DIR"] = "/tmp/SOCKETS"
app = Millpond(url="http://127.0.0.1:1")
# As after a request whose connection has closed.
app._client.own.transport.pool()
objects = {
    "remote": (app, app.job_queue("q"), app.queue("plain"), app.topic("t").group("g"), app.flow()),
    "attached": Millpond(data_dir="/DATA"),
}
print(json.dumps({name: pickle.dumps(each, 0).decode("latin-1") for name, each in objects.items()}, indent=2))
