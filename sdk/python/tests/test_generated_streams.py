"""However often a job is suspended, retried or crashes, its stream reads as one uninterrupted run would have written it.

So does the log of an attempt, however often that is suspended.
"""

import itertools
import logging
import sys
from collections import Counter

import pytest
from generated_handlers import SIGNALS, Block, Calls, Reader, Scenario, Step, Wait
from generated_runs import Declined, World
from hypothesis import HealthCheck, given, seed, settings, strategies
from test_generated_steps import HANDLERS, HANDLERS_PER_TEST, SEED

from millpond import JobSuspended, current_job
from millpond._stores.memory_stream import MemoryStream


class EmittingWorld(World):
    """Its task emits in every try, and its worker loses in a crash what it was not asked to flush."""

    def __init__(self, scenario, is_sequential):
        super().__init__(scenario)
        self.is_sequential = is_sequential
        self.has_steps_in_order = True
        """The chunks of a stored step keep their place when a step before it runs again."""
        self.stream = MemoryStream()
        self.unsent = []
        self.expected = []
        self.emitting_tries = Counter()

    def report(self, kind, value):
        if kind == "log" and not value.startswith("warning: "):
            self.logs.append(value)
        self.unsent.append((kind, value))
        if not self.has_crashed and (kind == "flush" or self.random.random() < 0.2):
            while self.unsent:
                self.stream.report(*self.unsent.pop(0))

    def execute(self):
        self.unsent = []
        self.expected = []
        if not self.job.get("resumed"):
            self.logs = []
        self.stream.begin_run(self.journal.steps.values())
        settlement = super().execute()
        self.job["resumed"] = False
        self.report("flush", None)
        self.has_steps_in_order &= self.passed_on.isdisjoint(site for site, _ in self.oracle.seen[:-1])
        return settlement

    async def evaluate(self, node, site):
        self.emit_outside(f"before {site}")
        await super().evaluate(node, site)
        self.emit_outside(f"after {site}")

    def emit_outside(self, text):
        if self.is_sequential:
            current_job().emit(text)
            # A `finally` block really runs at each suspension.
            if not isinstance(sys.exception(), JobSuspended):
                current_job().log(text)
            self.expected.append(text)

    async def step(self, node, site):
        try:
            await super().step(node._replace(name=None), site)
        except Declined:
            self.expected.append([site, self.emitting_tries[site]])
            raise
        self.expected.append([site, self.emitting_tries[site]])

    async def call(self, target, method, *args, **options):
        if method != "step":
            return await super().call(target, method, *args, **options)
        site, function = args

        def emitting():
            self.emitting_tries[site] += 1
            current_job().emit([site, self.emitting_tries[site]])
            return function()

        return await super().call(target, method, site, emitting)

    async def run_first_signal(self, site):
        winner = await self.call(current_job(), "receive_first_signal", SIGNALS)
        self.see(site, "signal", winner.value, is_positional=True)

    async def run_raise_first(self, site, *branches):
        for error in await errors_of(branches):
            raise error

    async def run_raise_all(self, site, *branches):
        if errors := await errors_of(branches):
            raise ExceptionGroup(site, errors)

    async def run_fallback(self, site, first, second):
        if (errors := await errors_of([first])) and (further := await errors_of([second])):
            raise ExceptionGroup(site, errors + further)


async def errors_of(branches):
    errors = []
    for branch in branches:
        try:
            await branch()
        except Declined as error:
            errors.append(error)
    return errors


def outside_steps(chunks):
    return [each for each in chunks if isinstance(each, str)]


def run_before_suspensions(block, seed):
    body = Block("sequence", [block, *[Step(None), Wait(None, 60)] * 2])
    world = EmittingWorld(Scenario(body, False, None, seed), is_sequential=True)
    assert world.check() == []
    return [chunk["data"] for chunk in world.stream.chunks], world.expected


@pytest.mark.parametrize("kind", ["raise_first", "raise_all"])
def test_a_loop_that_raises_at_its_end_has_each_chunk_once(kind):
    for number, failures in enumerate(itertools.product([(), (1,), (1, 2)], repeat=3)):
        loop = Block(kind, [Step(None, fails_on=each) for each in failures])
        shown, expected = run_before_suspensions(loop, number)
        assert outside_steps(shown) == outside_steps(expected), loop


def test_a_failed_step_that_never_runs_again_moves_no_later_chunk():
    for number in range(5):
        shown, expected = run_before_suspensions(Block("fallback", [Step(None, fails_on=(1,))] * 2), number)
        assert shown == expected


@pytest.mark.parametrize("wait", [Wait("yes", None), Calls("shared", ("completed",), None, False)])
@pytest.mark.parametrize("count", [1, 2])
def test_a_reaction_to_a_failure_keeps_its_entry_when_the_retry_reaches_it_another_way(count, wait):
    """The failure ends `asyncio.wait`. In the retry, another branch ends it while the step is running again."""
    step = Step(None)
    call = Calls(None, ("completed",), None, False)
    branches = [Block("gather", [step, step]), Block("gather", [step, call]), Step(None, fails_on=(1,))]
    first = Block("finally", [Block("wait_first", branches), Block("gather", [wait] * count)])
    body = Block("sequence", [first, Wait(None, 60), Block("gather", [call, step, wait])])
    for number in range(5):
        assert EmittingWorld(Scenario(body, True, None, number), is_sequential=False).check() == []


def test_a_stream_has_each_chunk_once(request, monkeypatch):
    monkeypatch.setattr("sys.tracebacklimit", 0, raising=False)
    logging.disable()
    request.addfinalizer(lambda: logging.disable(logging.NOTSET))
    count = min(HANDLERS // 2, HANDLERS_PER_TEST)

    @seed(SEED)
    @settings(max_examples=count, deadline=None, database=None, suppress_health_check=list(HealthCheck))
    @given(strategies.binary(min_size=120, max_size=120), strategies.sampled_from(["blocking", "awaited", "parallel"]))
    def check(data, style):
        reader = Reader(data)
        reader.is_async = style == "parallel"
        reader.deploy_at_run = None
        scenario = reader.scenario()._replace(is_async=style != "blocking")
        world = EmittingWorld(scenario, is_sequential=style != "parallel")
        assert world.check() == [], scenario
        shown = [chunk["data"] for chunk in world.stream.chunks]
        for of_step in (each for each in world.expected if isinstance(each, list)):
            assert [each for each in shown if each[:1] == of_step[:1]] == [of_step], scenario
        assert outside_steps(shown) == outside_steps(world.expected) == world.logs, scenario
        if world.is_sequential and world.has_steps_in_order:
            assert shown == world.expected, scenario

    check()
