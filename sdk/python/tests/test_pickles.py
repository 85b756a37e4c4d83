"""The clients that an earlier release pickled load and work."""

import json
import os
import pickle
from pathlib import Path

import psycopg
import pytest
from support import Server


@pytest.fixture(params=["9cddc695", "02ef5819"])
def pickles(request):
    return json.loads((Path(__file__).parent / f"pickles/{request.param}.json").read_text())


def test_a_client_and_its_queues_send_over_http_and_in_a_transaction(pickles, database, request):
    server = Server("--database-url", database)
    request.addfinalizer(server.kill)
    text = pickles["remote"].replace("127.0.0.1:1", f"127.0.0.1:{server.port}")
    app, jobs, plain, group, flow = pickle.loads(text.encode("latin-1"))
    with app:
        with psycopg.connect(database) as connection:
            handle = jobs.send(1, connection=connection)
        step = flow.add("step", jobs.prepare(2))
        flow.enqueue()
        plain.send(3)
        app.topic("t").send(4)
        assert [each.data for each in (handle.get(), step.get(), *plain.lease(), *group.lease())] == [1, 2, 3, 4]


def test_a_client_starts_its_attached_server(pickles, tmp_path):
    sockets = Path(os.environ["MILLPOND_SOCKET_DIR"]).name
    text = pickles["attached"].replace("/DATA", str(tmp_path / "data")).replace("SOCKETS", sockets)
    with pickle.loads(text.encode("latin-1")) as app:
        assert app.job_queue("q").send(1).get().data == 1
