"""Runs a generated handler as a task, disturbs its runs, and checks what it sees."""

import asyncio
import random
from collections import Counter

from generated_handlers import KEYED, SIGNALS, Calls, Step, Wait
from simulation import Simulation

from millpond import CallError, CallTimeoutError, SignalTimeoutError, current_job, current_step

RUNS_MAX = 200


class Declined(Exception):
    """Its argument is the site of its step: the path to the call in the handler."""


class Wrapped(Exception):
    pass


EXPECTED = (Declined, Wrapped, SignalTimeoutError, CallError, CallTimeoutError)


def roots(error):
    if isinstance(error, BaseExceptionGroup):
        return [root for member in error.exceptions for root in roots(member)]
    return roots(error.__cause__) if isinstance(error, Wrapped) else [error]


def is_refused_repeat(error):
    return str(error).startswith(f"step {KEYED!r} was called again")


class Oracle:
    """What the handler has seen. It knows nothing about the journal."""

    def __init__(self):
        self.violations = []
        self.seen = []
        self.binding = {}
        """By site, the outcomes on which a step has depended."""
        self.order = []
        self.cancelled = []
        self.lost = set()
        """The sites of the cancelled steps that another step has followed."""
        self.keys = {}
        self.succeeded = set()
        """The sites whose functions have returned since the last crash, and whose results are therefore stored."""
        self.has_changed_path = False
        """Whether a deploy, or the retry of an error on which steps depended, has allowed other calls."""

    def expect(self, condition, message):
        if not condition:
            self.violations.append(message)

    def see(self, site, outcome, *, is_positional):
        """The outcome of a positional call, such as a repeated name, depends on the calls before it."""
        if not (is_positional and self.has_changed_path):
            earlier = self.binding.get(site, outcome)
            self.expect(earlier == outcome, f"outcome changed: {site} had {earlier}, and now has {outcome}")
        if not self.has_changed_path and len(self.seen) < len(self.order):
            self.expect(self.order[len(self.seen)] == site, f"order changed: {site} is out of place in {self.order}")
        self.seen.append((site, outcome))

    def start_step(self, site, seen_count, cancelled, *, is_positional):
        if not (is_positional and self.has_changed_path):
            self.expect(site not in self.binding, f"ran again: {site} after {self.binding.get(site)}")
        if not self.has_changed_path:
            self.expect(site not in self.lost, f"ran again: {site} after its cancellation")
        if not is_positional:
            self.expect(site not in self.succeeded, f"ran again: {site} after its success")
            key = current_step().idempotency_key
            self.expect(self.keys.setdefault(site, key) == key, f"key changed: {site}")
            self.expect(len({*self.keys.values()}) == len(self.keys), f"key shared: {site}")
        self.lost.update(cancelled)
        self.depend_on(seen_count)

    def depend_on(self, seen_count):
        self.binding |= self.seen[:seen_count]
        if seen_count > len(self.order):
            self.order = [site for site, _ in self.seen[:seen_count]]

    def retry(self, sites):
        if self.binding.keys() & sites:
            self.has_changed_path = True
            self.binding = {site: it for site, it in self.binding.items() if site not in sites and it[0] != "winner"}


class World(Simulation):
    """Interprets a scenario as a task, and disturbs its runs."""

    child_queue = "children"

    def __init__(self, scenario, **options):
        super().__init__(self.async_task if scenario.is_async else self.sync_task, **options)
        self.scenario = scenario
        self.random = random.Random(scenario.seed)
        self.oracle = Oracle()
        self.tries = Counter()
        self.final_sites = set()
        self.passed_on = set()
        self.open_waits = set()
        self.children = {}
        """By ID, the site, position and final state of each child that was created."""
        self.seen_counts = {}
        self.version = 1
        self.has_crashed = False
        self.unrepeated = None
        """The site of a failure that has read its key, until a step of its name, a sleep or a wait follows it."""

    def latency(self):
        return self.random.choice((0, 0.001, 0.001, 0.004, 0.02))

    def write(self, items):
        self.disturb()
        results = [] if self.has_crashed else super().write(items)
        self.disturb()
        return [{"outcome": "stale"}] * len(items) if self.has_crashed else results

    def store_call(self, body):
        self.disturb()
        if self.has_crashed:
            return {"outcome": "stale"}
        reply = super().store_call(body)
        step = reply["step"]
        is_next = step["call"]["started"] == body["offset"] + len(body["jobs"])
        self.oracle.expect(is_next or step["state"] == "timed_out", f"sent out of turn: {body}")
        stored = [child["id"] for child in self.journal.calls.children(step["number"])]
        for job in (job for job in body["jobs"] if job["id"] in stored):
            may_repeat = body["name"] == "shared" and self.oracle.has_changed_path
            self.oracle.expect(may_repeat or job["data"] not in self.children.values(), f"created twice: {job}")
            self.oracle.depend_on(self.seen_counts[job["data"][0]])
            self.children[job["id"]] = job["data"]
        self.disturb()
        return {"outcome": "stale"} if self.has_crashed else reply

    def end_a_child(self):
        if unfinished := self.journal.unfinished_children():
            step, child = self.random.choice(unfinished)
            data = self.children[child["id"]]
            self.journal.end_child(step, child["index"], data[2] if step["state"] == "pending" else "cancelled", data)

    def send_a_signal(self):
        self.signal(self.random.choice(SIGNALS), self.signal_count)

    def deploy(self):
        self.version = 2
        self.oracle.has_changed_path = True

    def begin_run(self):
        if self.has_crashed:
            self.oracle.succeeded.clear()
        self.has_crashed = False
        self.oracle.seen = []
        self.oracle.cancelled = []
        self.passed_on = set()
        self.unrepeated = None

    def disturb(self):
        chance = self.random.random()
        if chance < 0.03:
            self.has_crashed = True
        elif chance < 0.05:
            self.execution.stop_between_steps()
        elif chance < 0.08:
            self.send_a_signal()
        elif chance < 0.3:
            self.end_a_child()

    def check(self):
        """Runs the job to its end, and returns the violations."""
        for run in range(RUNS_MAX):
            if run == self.scenario.deploy_at_run:
                self.deploy()
            self.begin_run()
            settlement = self.execute()
            if self.oracle.violations or (not self.has_crashed and self.ends_with(settlement)):
                return self.oracle.violations
        return ["the job never ends"]

    def ends_with(self, settlement):
        errors = roots(self.execution.error) if self.execution.error else []
        if errors and is_refused_repeat(errors[0]):
            # It overrules the task's own error.
            self.passed_on = set()
            errors = []
        elif any(isinstance(each, Declined) for each in errors):
            # A TaskGroup raises the refusal together with the failure that it would have repeated.
            errors = [each for each in errors if not is_refused_repeat(each)]
        self.oracle.expect(all(isinstance(each, EXPECTED) for each in errors), repr(errors))
        if errors and all(isinstance(each, CallError | CallTimeoutError) for each in errors):
            self.oracle.expect(settlement.verb == "terminal", f"a retry is spent on {errors}")
        signals = [outcome for _, outcome in self.oracle.seen if outcome[0] == "signal"]
        self.oracle.expect(len(signals) == len(set(signals)), f"a signal arrived twice: {signals}")
        # A wait that the task has abandoned, or that only an earlier attempt reached, can keep its signal.
        if settlement.verb == "complete" and not (
            self.open_waits or self.oracle.has_changed_path or self.job["retry_count"]
        ):
            self.oracle.expect(
                len(signals) + len(self.journal.pending_signals) == self.signal_count, "a signal is lost"
            )
        self.settle(settlement)
        self.oracle.retry(self.passed_on)
        if waits := [self.journal.steps[number] for number in settlement.fields.get("wait_for", [])]:
            calls = [wait["call"] for wait in waits if "call" in wait]
            assert all(call["started"] == call["total"] for call in calls), "the job is suspended during an upload"
            while all(wait["state"] == "pending" for wait in waits) or self.random.random() < 0.4:
                self.skip(self.random.choice((1, 50)))
                self.end_a_child()
                if self.random.random() < 0.5:
                    self.send_a_signal()
        return settlement.verb in ("complete", "terminal") or self.job["retry_count"] > 5

    def sync_task(self):
        # It makes only blocking calls, so it never yields.
        next(self.async_task().__await__(), None)

    async def async_task(self):
        try:
            await self.evaluate(self.scenario.body, "")
        except Exception as error:
            self.passed_on = {each.args[0] for each in roots(error)} - self.final_sites
            raise

    def see(self, site, *outcome, is_positional=False):
        if not self.has_crashed:
            self.oracle.see(site, outcome, is_positional=is_positional)

    async def call(self, target, method, *args, **options):
        if self.scenario.is_async:
            return await getattr(target, f"a{method}")(*args, **options)
        return getattr(target, method)(*args, **options)

    async def evaluate(self, node, site):
        if isinstance(node, Step):
            if node.only_in_version in (None, self.version):
                await self.step(node, site)
        elif isinstance(node, Wait):
            await self.wait(node, site)
        elif isinstance(node, Calls):
            await self.calls(node, site)
        else:
            parts = node.parts * 2 if node.kind == "loop" else node.parts
            branches = [lambda at=at: self.evaluate(parts[at], f"{site}/{at}") for at in range(len(parts))]
            await getattr(self, f"run_{node.kind}")(site, *branches)

    async def step(self, node, site):
        seen_count = len(self.oracle.seen)
        cancelled = self.oracle.cancelled.copy()
        is_shared = node.name is not None
        repeated = None
        if node.name == KEYED:
            repeated = self.unrepeated if node.retries is None and not self.tries[site] else None
            self.unrepeated = None

        def end(number):
            if number in node.fails_on:
                raise Declined(site)
            self.oracle.succeeded.add(site)
            return site

        async def end_later(number):
            await asyncio.sleep(node.seconds)
            return end(number)

        def function():
            if node.name == KEYED:
                assert current_step().idempotency_key
            if not self.has_crashed:
                self.oracle.expect(not repeated or self.oracle.has_changed_path, f"new key: {site} after {repeated}")
                self.oracle.start_step(site, seen_count, cancelled, is_positional=is_shared)
                self.tries[site] += 1
            return (end_later if node.seconds and self.scenario.is_async else end)(self.tries[site])

        def receive(kind, origin):
            may_differ = self.has_crashed or (is_shared and self.oracle.has_changed_path)
            self.oracle.expect(origin == site or may_differ, f"swapped: {site} got the {kind} of {origin}")
            self.see(site, kind, is_positional=is_shared)

        job = current_job()
        if node.retries is not None:
            self.final_sites.add(site)
            job = job.using(retries=node.retries, retry_delay=node.seconds * 10)
        try:
            receive("result", await self.run_step(job, node, site, function))
        except Declined as error:
            receive("failure", error.args[0])
            if node.name == KEYED and node.retries is None:
                self.unrepeated = site
            raise
        except asyncio.CancelledError:
            self.oracle.cancelled.append(site)
            raise

    async def run_step(self, job, node, site, function):
        return await self.call(job, "step", node.name or site, function)

    async def wait(self, node, site):
        self.unrepeated = None
        if not node.signal:
            await self.call(current_job(), "sleep_for", site, node.seconds)
            self.see(site, "slept")
            return
        self.open_waits.add(site)
        try:
            data = await self.call(current_job(), "receive_signal", node.signal, timeout=node.seconds)
        except asyncio.CancelledError:
            if self.execution.task_run.steps.gate.is_open:
                self.open_waits.remove(site)
            raise
        except SignalTimeoutError:
            self.open_waits.remove(site)
            self.see(site, "timeout", is_positional=True)
            raise
        self.open_waits.remove(site)
        self.see(site, "signal", data, is_positional=True)

    async def calls(self, node, site):
        self.unrepeated = None
        payloads = [[site, at, state] for at, state in enumerate(node.endings)]
        jobs = map(self.app.job_queue(self.child_queue).prepare, payloads)
        options = {"timeout": node.timeout, "return_exceptions": node.return_exceptions}
        is_shared = node.name is not None
        self.seen_counts[site] = len(self.oracle.seen)

        def receive(values, expected):
            got = [[*it.output[:2], it.state] if isinstance(it, CallError) else it for it in values]
            may_differ = self.has_crashed or (is_shared and self.oracle.has_changed_path)
            self.oracle.expect(got == expected or may_differ, f"swapped: {site} got {got}")
            self.see(site, "called", got, is_positional=is_shared)

        try:
            receive(await self.call(current_job(), "call_all", node.name or site, jobs, **options), payloads)
        except CallError as error:
            receive([error], [each for each in payloads if each[2] != "completed"][:1])
            raise
        except CallTimeoutError:
            self.see(site, "timeout", is_positional=is_shared)
            raise

    async def run_first_signal(self, site):
        self.unrepeated = None
        self.see(site, "signal", current_job().receive_first_signal(SIGNALS).value, is_positional=True)

    async def run_sequence(self, site, *branches):
        for branch in branches:
            await branch()

    run_loop = run_sequence

    async def run_except(self, site, body, handler):
        try:
            await body()
        except* EXPECTED:
            await handler()

    async def run_reraise(self, site, body, handler):
        try:
            await body()
        except Exception:
            await handler()
            raise

    async def run_wrap(self, site, *branches):
        try:
            await self.run_sequence(site, *branches)
        except (Declined, CallError, CallTimeoutError) as error:
            raise Wrapped from error

    async def run_finally(self, site, body, handler):
        try:
            await body()
        finally:
            await handler()

    async def run_gather(self, site, *branches):
        await asyncio.gather(*(branch() for branch in branches))

    async def run_return_exceptions(self, site, *branches):
        for result in await asyncio.gather(*(branch() for branch in branches), return_exceptions=True):
            if result is not None and not isinstance(result, Exception):
                raise result

    async def run_task_group(self, site, *branches):
        async with asyncio.TaskGroup() as group:
            for branch in branches:
                group.create_task(branch())

    async def run_wait_first(self, site, *branches):
        tasks = [asyncio.create_task(branch()) for branch in branches]
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        winner = min(map(tasks.index, done))
        tasks[winner].result()
        self.see(site, "winner", winner, is_positional=True)

    async def run_race(self, site, *branches):
        winner = await current_job().race({at: branch() for at, branch in enumerate(branches)})
        self.see(site, "winner", winner.key, is_positional=True)
