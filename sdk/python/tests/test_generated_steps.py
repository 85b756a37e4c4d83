"""However often a job is suspended, retried or moved, its handler takes one path.

Once a step has depended on an outcome, every run must see that outcome, in the same order. The exception is the error
that ended an attempt. A call creates each child once. A step that has read its key and failed is never followed at once by
a new step of its name, and no other step is refused.

A workflow also keeps these properties:

1. Every job ends, and a deterministic handler is never refused.
2. A name has one outcome and one key, and never runs after its outcome. Its tries stay within `retries` + 1, plus
   crashes, cancellations, snoozes and manual retries.
3. No failure arrives beside a running step.
4. A changed name or child starts nothing, and restoring the code finishes the job.
5. Each value and error is restored exactly or refused.
6. A plain manual retry never reopens a failure after which something started.
7. A check of waiting jobs starts and stores nothing, and reports a changed workflow exactly if resuming it departs.

MILLPOND_TEST_HANDLERS sets the number of handlers, and MILLPOND_TEST_SEED selects others. For every 32, one
workflow, up to 1,000, also runs against a real server, without changed code or named retries, but with a retry from a step.
"""

import gc
import logging
import os
import random
from concurrent.futures import ThreadPoolExecutor

import pytest
from generated_checks import CheckedWorld
from generated_handlers import read_scenario, read_workflow
from generated_runs import World
from generated_server import ServerWorld
from generated_values import REFUSED_VALUES, RESTORED_VALUES, Rejected
from generated_workflows import WorkflowWorld
from hypothesis import HealthCheck, given, seed, settings, strategies
from simulation import Simulation

from millpond import current_workflow

HANDLERS = int(os.environ.get("MILLPOND_TEST_HANDLERS", "250"))
SEED = int(os.environ.get("MILLPOND_TEST_SEED", "0"))
# Hypothesis keeps every example of a test in memory.
HANDLERS_PER_TEST = 2500
HANDLERS_ON_SERVER = min(HANDLERS // 32 + 1, 1000)
BYTES = strategies.binary(min_size=120, max_size=120)


@pytest.fixture(autouse=True)
def quiet(monkeypatch):
    # Formatting the stacks of stored errors would take a third of the time.
    monkeypatch.setattr("sys.tracebacklimit", 0, raising=False)
    logging.disable()
    yield
    # asyncio logs the errors of abandoned branches when it frees them.
    gc.collect()
    logging.disable(logging.NOTSET)


@pytest.fixture(params=range(0, HANDLERS, HANDLERS_PER_TEST))
def for_all(request, monkeypatch):
    """Returns a decorator that runs a check with this test's share of the examples."""
    monkeypatch.setattr("millpond._calls.upload.JOBS_PER_REQUEST", 1)
    count = min(HANDLERS - request.param, HANDLERS_PER_TEST)
    configure = settings(max_examples=count, deadline=None, database=None, suppress_health_check=list(HealthCheck))
    return lambda examples: lambda check: seed(f"{SEED} {request.param}")(configure(given(examples)(check)))()


def test_a_handler_takes_one_path(for_all):
    @for_all(BYTES.map(read_scenario))
    def check(scenario):
        assert World(scenario).check() == [], scenario


def test_a_workflow_keeps_its_properties(for_all):
    @for_all(BYTES.map(read_workflow))
    def check(scenario):
        assert WorkflowWorld(scenario).check() == [], scenario


@pytest.mark.parametrize(
    "data",
    [
        pytest.param("00000025066600063b007e72380002110003020063020206070000001100000003", id="task-group"),
        pytest.param("000000eb0600060c00870200662502000200000004000029", id="race"),
        pytest.param(
            "0000004206a7a4060000020320060000000000000000000674000600930200000000000002000006"
            "076e00000000063b003f0200570000063b2000050000000000007d0000000001",
            id="race-after-a-crash",
        ),
        pytest.param(
            "0000007406071a030000dee800066e0000000006f6024b020063020003020006011ea30000070000"
            "00020334060700000000000000000001",
            id="abandoned-race",
        ),
    ],
)
def test_a_workflow_keeps_its_properties_if_a_wait_is_cancelled_while_it_refuses_a_signal(data, monkeypatch):
    """Counterexamples from a soak run."""
    monkeypatch.setattr("millpond._calls.upload.JOBS_PER_REQUEST", 1)
    assert WorkflowWorld(read_workflow(bytes.fromhex(data))).check() == []


def test_a_check_reports_a_waiting_job_exactly_if_resuming_it_departs(for_all):
    @for_all(BYTES.map(read_workflow))
    def check(scenario):
        CheckedWorld(scenario).check()


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(
            "000000f406b40006019f000166000000000000000000060106890005000600004df200000000004e0700000700000000000001b7",
            id="returned",
        ),
        pytest.param(
            "00000078063b0006e49e06000000c900000000000603cf020200001f2a06070000052004c520000000000006007e001b02",
            id="raised",
        ),
    ],
)
def test_a_departure_names_the_removed_step_and_not_one_that_waits_for_it(data, monkeypatch):
    monkeypatch.setattr("millpond._calls.upload.JOBS_PER_REQUEST", 1)
    world = CheckedWorld(read_workflow(bytes.fromhex(data)))
    world.check()
    assert world.change == "removed" and repr(world.site) in str(world.execution.error)


def test_a_workflow_keeps_its_properties_on_a_server(server, monkeypatch):
    monkeypatch.setattr("millpond._steps.resume_cost._STEPS_MIN", 2)

    def check(number):
        scenario = read_workflow(random.Random(f"{SEED} {number}").randbytes(120))
        assert ServerWorld(scenario, server.url, f"workflow-{number}").check() == [], (number, scenario)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(check, range(HANDLERS_ON_SERVER)))


def test_a_workflow_gets_each_value_and_error_exactly_or_is_refused(for_all):
    @for_all(
        strategies.tuples(strategies.just(True), RESTORED_VALUES)
        | strategies.tuples(strategies.just(False), REFUSED_VALUES)
    )
    def check(example):
        is_restored, value = example
        seen = []

        def reject():
            raise Rejected(content=value)

        async def workflow():
            job = current_workflow()
            try:
                await job.using(retries=0).astep("error", reject)
            except Rejected as error:
                seen.extend(map(repr, [error.content, error.args[1]]))
            seen.append(repr(await job.astep("result", lambda: value)))
            await job.asleep_for("nap", 1)

        world = Simulation(workflow, is_workflow=True)
        if is_restored:
            world.result()
            assert seen == [repr(value)] * 6
        else:
            assert world.run() == "terminal" and "step 'result' ran" in str(world.execution.error)
            assert len(seen) == 2 and all("<not stored: " in each for each in seen)
