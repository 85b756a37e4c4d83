"""Stops a generated workflow where it waits, deploys a change, and compares the check's finding with a real run."""

import asyncio
from copy import deepcopy

from generated_handlers import Step
from generated_runs import RUNS_MAX
from generated_workflows import WorkflowWorld

from millpond._check.findings import finding_of
from millpond._errors import leaves

CHANGES = ("none", "renamed", "added", "removed", "children", "raising")


async def fail():
    raise NotImplementedError("a bug of the release")


class CheckedWorld(WorkflowWorld):
    change = "none"
    site = None
    is_checking = False

    def __init__(self, scenario):
        super().__init__(scenario)
        self.is_tested = False
        self.has_own_error = False

    def create_execution(self, job):
        execution = super().create_execution(job)
        if self.is_checking:
            execution.state.only_replay()
        return execution

    def request(self, method, path, *args, **options):
        assert method == "GET" or not self.is_checking, f"the check has sent {method} {path}"
        return super().request(method, path, *args, **options)

    def check(self):
        for _ in range(RUNS_MAX):
            self.begin_run()
            settlement = self.execute()
            if self.has_crashed:
                continue
            if "wait_for" in settlement.fields and self.random.random() < 0.5:
                # The job either still waits, or is ready with outcomes that it has not received.
                self.settle(settlement) if self.random.random() < 0.5 else self.ends_with(settlement)
                break
            if self.ends_with(settlement):
                return
        self.change = self.random.choice(CHANGES)
        kinds = ["call"] if self.change == "children" else ["run", "sleep", "call"]
        sites = [each["name"] for each in self.journal.steps.values() if each["kind"] in kinds]
        # The last part of the workflow is often still to come.
        self.site = self.random.choice([*sites * 3, "/2"])
        # It also stops the disturbances.
        self.changed = self.site if self.change == "renamed" else "no name"
        self.compare()

    def compare(self):
        time = self.clock.time
        journal = deepcopy(self.journal, {id(self): self})
        effects = self.effects()
        self.is_checking = True
        self.begin_run()
        self.execute()
        finding = finding_of(self.execution)
        assert self.effects() == effects and not self.running, "the check has started something"

        # Only time has changed the journal.
        self.clock.time = time
        self.journal = journal
        self.is_checking = False
        self.begin_run()
        has_departed = "departed" in self.execute().fields
        error = self.execution.error
        is_departure = finding is not None and finding.cause not in ("error", "refusal")
        assert is_departure == has_departed, (self.change, self.site, finding, error)
        assert not (finding and self.change == "none"), finding
        if is_departure:
            assert (finding.cause, finding.step) == error._departure, finding
        elif finding and finding.cause == "refusal":
            assert finding.detail == str(error), finding
        elif finding:
            assert any(isinstance(each, NotImplementedError) for each in leaves(error)), (finding, error)

    async def evaluate(self, node, site):
        if site == self.site and self.change == "added":
            await self.step(Step(None), "added")
        if site == self.site and self.change == "raising" and self.scenario.is_async:
            await asyncio.gather(super().evaluate(node, site), fail())
        elif site != self.site or self.change != "removed":
            await super().evaluate(node, site)

    async def call(self, target, method, name, *args, **options):
        if (name, method, self.change) == (self.site, "call_all", "children"):
            args = [[*args[0], self.app.job_queue(self.child_queue).prepare([name, 0, "completed"])][1:]]
        return await super().call(target, method, name, *args, **options)
