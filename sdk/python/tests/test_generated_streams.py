"""However often a job is suspended, retried or crashes, its stream reads as one uninterrupted run would have written it."""

import logging
from collections import Counter

from generated_handlers import SIGNALS, Reader
from hypothesis import HealthCheck, given, seed, settings, strategies
from test_generated_steps import HANDLERS, HANDLERS_PER_TEST, SEED, Declined, World

from millpond import current_job
from millpond._streams.memory import MemoryStream


class EmittingWorld(World):
    """Its task emits in every try, and its worker loses in a crash what it was not asked to flush."""

    def __init__(self, scenario, is_sequential):
        super().__init__(scenario)
        self.is_sequential = is_sequential
        self.has_left_a_path = False
        """Whether a failure was retried after its `except` or `finally` had an outcome, which keeps its chunks."""
        self.stream = MemoryStream()
        self.unsent = []
        self.expected = []
        self.emitting_tries = Counter()

    def report(self, kind, value):
        self.unsent.append((kind, value))
        if not self.has_crashed and (kind == "flush" or self.random.random() < 0.2):
            while self.unsent:
                self.stream.report(*self.unsent.pop(0))

    def execute(self):
        self.unsent = []
        self.expected = []
        self.stream.begin_run(self.journal.steps.values())
        settlement = super().execute()
        self.report("flush", None)
        self.has_left_a_path |= any(site in self.passed_on for site, _ in self.oracle.seen[:-1])
        return settlement

    async def evaluate(self, node, site):
        await super().evaluate(node, site)
        if self.is_sequential:
            current_job().emit(site)
            self.expected.append(site)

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
        if world.is_sequential and not world.has_left_a_path:
            assert shown == world.expected, scenario

    check()
