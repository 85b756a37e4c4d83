"""The clients that an earlier release pickled load and work."""

import json
import os
import pickle
import subprocess
import sys
import textwrap
from pathlib import Path

import psycopg
import pytest
from support import Server

from millpond import ResultEvent, StateEvent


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


@pytest.mark.parametrize("event", [StateEvent("1", "active", 1), ResultEvent("1", "completed", 5)])
def test_an_event_of_0_5_0_has_no_task_or_status(event):
    loaded = object.__new__(type(event))
    loaded.__setstate__(event.__getstate__()[:-2])
    assert loaded == event


def test_what_a_task_of_0_5_0_has_pickled_loads_in_a_process_that_has_not_imported_the_sdk():
    program = """
        import json, pickle, sys

        objects = {name: pickle.loads(text.encode("latin-1")) for name, text in json.load(sys.stdin).items()}
        response, headers = objects["error_arguments"]
        assert (response.status, headers["RETRY"]) == (503, "1")
        step = objects["repeated_step"]
        assert (step.name, step.occurrence, len(step.idempotency_key)) == ("pay", 2, 32)
        app, id = objects["inline_job"]
        assert [entry["state"] for entry in app._client.inline_steps[id].entries] == ["failed", "completed"]
        assert [chunk["data"] for chunk in app._client.inline_streams[id].chunks] == ["chunk"]
    """
    recorded = (Path(__file__).parent / "pickles/02ef5819-steps.json").read_bytes()
    subprocess.run([sys.executable, "-c", textwrap.dedent(program)], input=recorded, check=True)
