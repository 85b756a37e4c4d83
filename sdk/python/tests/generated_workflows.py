"""Runs a generated handler as a workflow, which is also deployed with changes, snoozed, and retried by hand."""

import asyncio
import inspect
from collections import Counter
from copy import deepcopy
from decimal import Decimal

from generated_handlers import SIGNALS, Block, Wait
from generated_runs import Declined, World

from millpond import CallError, SnoozeError, current_job

# The other branches of these can still be waiting when the block has ended.
ABANDONING = ("gather", "wait_first")
JOINING = ("return_exceptions", "task_group", "race")
MANUAL_RETRIES_MAX = 2


class WorkflowWorld(World):
    snooze_seconds = 1

    def __init__(self, scenario, **options):
        super().__init__(scenario, is_workflow=True, **options)
        self.is_tested = self.random.random() < 0.15
        """Whether it runs as under the test helpers."""
        self.has_own_error = self.random.random() < 0.1
        self.signal_scopes = {"": ""}
        """By site, the suffix that keeps parallel branches from waiting for one signal."""
        self.signal_names = list(SIGNALS)
        self.changed = None
        """The name that the current release has changed, or whose children it has."""
        self.changes_child = False
        self.open_steps = {}
        """By site, the number of failures that had been received when the step was called."""
        self.failures = []
        """The sites of those that this run has received."""
        self.first_failures = {}
        """By site, the failures that had been received at the step's first try."""
        self.running = set()
        self.excused = Counter()
        """By site, the tries that need not count: those that were cancelled, or whose run has crashed."""
        self.tried_in_run = set()
        self.manual_retries = 0

    def create_execution(self, job):
        execution = super().create_execution(job)
        if self.is_tested and not self.changed:
            execution.state.replay_every_step()
        return execution

    def begin_run(self):
        if self.has_crashed:
            self.excused.update(self.tried_in_run)
        self.tried_in_run = set()
        self.failures = []
        super().begin_run()

    def disturb(self):
        if not self.changed:
            super().disturb()

    def send_a_signal(self):
        self.signal(self.random.choice(self.signal_names), self.signal_count if self.random.random() < 0.8 else "unfit")

    def deploy(self):
        """Runs a release with one change, which must start nothing. The next run has the old code again."""
        steps = [each for each in self.journal.steps.values() if each["kind"] != "wait"]
        if not (steps := [each for each in steps if not each.get("optional") and not each.get("superseded")]):
            return
        step = self.random.choice(steps)
        self.changed = step["name"]
        self.changes_child = step["kind"] == "call" and self.random.random() < 0.5
        self.begin_run()
        before = self.effects()
        settlement = self.execute()
        self.oracle.expect(self.effects() == before, f"a change of {self.changed} has started something")
        self.oracle.expect("departed" in settlement.fields, f"a change of {self.changed} has led to {settlement}")
        self.oracle.expect(repr(self.changed) in str(self.execution.error), f"not named: {self.execution.error}")
        self.changed = None

    def effects(self):
        return self.tries.copy(), len(self.journal.steps), deepcopy(self.children)

    def ends_with(self, settlement):
        if isinstance(self.execution.error, InterruptedError):
            self.oracle.expect(settlement.verb == "fail", "an error outside steps has not used an attempt")
            self.settle(settlement)
            return False
        if "ran before a manual retry" in str(self.execution.error):
            self.oracle.expect(self.oracle.has_changed_path, "a step was refused without a retry that named one")
            return True
        self.passed_on = set()
        self.oracle.expect("departed" not in settlement.fields, repr(self.execution.error))
        has_ended = super().ends_with(settlement)
        if settlement.verb != "terminal" or self.manual_retries == MANUAL_RETRIES_MAX:
            return has_ended
        self.retry_by_hand()
        return False

    def retry_by_hand(self):
        """The oracle allows no other outcome after a plain retry, if anything has started since."""
        self.manual_retries += 1
        failed = [each["name"] for each in self.journal.steps.values() if each.get("final")]
        if failed and self.random.random() < 0.4:
            names = self.random.sample(failed, self.random.randint(1, min(len(failed), 2)))
            self.journal.reopen_named(names)
            self.oracle.retry(set(names))
            self.oracle.has_changed_path = True
            self.oracle.binding = {site: it for site, it in self.oracle.binding.items() if it[0] != "winner"}
        self.journal.reopen_timeouts()

    async def async_task(self):
        await super().async_task()
        if self.has_own_error and not self.changed:
            self.has_own_error = False
            raise InterruptedError

    async def call(self, target, method, name, *args, **options):
        if method == "receive_signal":
            options["type"] = int
        elif name == self.changed and self.changes_child:
            payloads = [job.fields["data"] for job in args[0]]
            args = [map(self.app.job_queue(self.child_queue).prepare, [*payloads[:-1], "other"])]
        elif name == self.changed:
            name = "renamed"
        return await super().call(target, method, name, *args, **options)

    async def evaluate(self, node, site):
        scope = self.signal_scopes[site]
        if isinstance(node, Block):
            for at in range(3):
                is_apart = node.kind in ABANDONING or (node.kind in JOINING and at > 0)
                self.signal_scopes[f"{site}/{at}"] = f"{site}/{at}" if is_apart else scope
        elif isinstance(node, Wait) and node.signal:
            node = node._replace(signal=node.signal + scope)
            if node.signal not in self.signal_names:
                self.signal_names.append(node.signal)
        await super().evaluate(node, site)

    async def run_first_signal(self, site):
        self.see(site, "signal", await self.call(current_job(), "receive_signal", SIGNALS[0]), is_positional=True)

    def see(self, site, *outcome, is_positional=False):
        self.oracle.expect("unfit" not in outcome, f"{site} has received a signal that does not fit")
        super().see(site, *outcome, is_positional=is_positional)

    async def run_step(self, job, node, site, function):
        tries_max = (self.job["retry_limit"] if node.retries is None else node.retries) + 1

        def begin():
            if self.random.random() < 0.02 and not self.changed:
                raise SnoozeError(self.snooze_seconds)
            self.tried_in_run.add(site)
            allowed = tries_max * (1 + self.manual_retries) + self.excused[site]
            self.oracle.expect(self.has_crashed or self.tries[site] < allowed, f"too many tries: {site}")
            if not (self.has_crashed or self.oracle.has_changed_path):
                first = self.first_failures.setdefault(site, {*self.failures})
                self.oracle.expect(first == {*self.failures}, f"{site} runs again after {self.failures}, not {first}")
            return function()

        async def run():
            self.running.add(site)
            try:
                result = begin()
                return await result if inspect.isawaitable(result) else result, Decimal("1.10")
            except asyncio.CancelledError:
                self.excused[site] += 1
                raise
            finally:
                self.running.remove(site)

        self.open_steps[site] = len(self.failures)
        try:
            result = await self.call(
                job, "step", site, run if self.scenario.is_async else lambda: (begin(), Decimal("1.10"))
            )
        except Declined as error:
            self.oracle.expect(type(error) is Declined and error.args == (site,), f"not restored: {error!r}")
            self.oracle.expect(self.has_crashed or self.tries[site] >= tries_max, f"too few tries: {site}")
            self.check_alone(site)
            self.failures.append(site)
            raise
        finally:
            del self.open_steps[site]
        self.oracle.expect(repr(result) == repr((site, Decimal("1.10"))), f"not restored: {result!r}")
        return site

    async def calls(self, node, site):
        try:
            await super().calls(node, site)
        except CallError:
            self.check_call_alone(site)
            self.failures.append(site)
            raise

    def check_call_alone(self, site):
        [entry] = [each for each in self.journal.steps.values() if each["name"] == site]
        is_alone = not self.running or entry.get("optional")
        self.oracle.expect(is_alone, f"the failure of {site} has arrived beside {self.running}")

    def check_alone(self, site):
        entries = {each["name"]: each for each in self.journal.steps.values()}
        # A retry that names a step leaves the later outcomes in their stored order.
        is_alone = not self.running or entries[site].get("optional")
        self.oracle.expect(is_alone, f"the failure of {site} has arrived beside {self.running}")
        if entries[site]["order"] == 0:
            # A step that reacts to one failure waits for those beside it.
            earlier = [each for each, count in self.open_steps.items() if count <= self.open_steps[site]]
            unfinished = [each for each in earlier if not entries.get(each, {}).get("final")]
            self.oracle.expect(not unfinished, f"the failure of {site} has arrived before the end of {unfinished}")
