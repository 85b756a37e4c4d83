"""An output that is missing is never read as None."""

import json

import pytest
from support import request

from millpond import JobContext, MillpondError


@pytest.fixture
def flow(app, server):
    """Completes the parents of a child as another language's worker would."""
    queue, flow = app.job_queue("q"), app.flow()
    ends = {"ten": {"output": 10}, "nothing": {}, "huge": {"output_error": "it has 2000000 bytes"}}
    parents = {ref: flow.add(ref, queue.prepare(ref)) for ref in ends}
    flow.add("child", queue.prepare(), depends_on=list(parents.values()))
    flow.enqueue()
    request(
        f"{server.url}/v1/jobQueues/q:complete", {"jobs": [{"id": job.id} | ends[job.data] for job in queue.fetch(3)]}
    )
    [child] = queue.fetch()
    return parents, JobContext(app._client, child.raw, print)


def unavailable(call):
    error = pytest.raises(MillpondError, call).value
    assert error.code == "output_unavailable"
    return str(error)


def test_reading_an_output_that_was_not_stored_raises(flow):
    parents, child = flow
    huge, outputs = parents["huge"], child.parent_outputs()
    assert (huge.get().output_error, parents["ten"].get().output_error) == ("it has 2000000 bytes", None)
    assert (outputs["ten"], outputs["nothing"], "huge" in outputs, set(outputs)) == (10, None, True, set(parents))
    for read in [
        lambda: huge.result(0),
        lambda: outputs["huge"],
        lambda: outputs.get("huge", 0),
        lambda: list(outputs.values()),
        lambda: list(outputs.items()),
        lambda: {**outputs},
    ]:
        assert unavailable(read) == f"job {huge.id} completed without its output: it has 2000000 bytes"
    pytest.raises(TypeError, json.dumps, outputs)


def test_the_outputs_of_parents_raise_if_one_was_deleted(app, flow):
    parents, child = flow
    app.job_queue("q").delete_jobs(parents["ten"])
    assert unavailable(child.parent_outputs).startswith("1 of the parents")
