"""The order in which a worker's queues get a free slot, and the queues that its watch lists."""

import asyncio
import math
from collections import defaultdict
from types import SimpleNamespace

import pytest
from simulation import SkippingSelector, VirtualLoop
from support import WAIT, eventually, extend_tasks, finish, started

from millpond import _clock
from millpond._worker.fetcher import Fetcher
from millpond._worker.watcher import Source, Watcher


class OneSlot:
    """A real fetcher and watcher on a virtual clock. It stands in for their link, leases and pool."""

    has_watches = True
    lacks_workflows = is_storing_hold = False

    def __init__(self, jobs, seconds):
        self.jobs = jobs
        self.seconds = seconds
        self.started = []
        self.peek_count = 0
        self.free = 1
        self.worker = {}
        self.completions = defaultdict(list)
        self.stopping = []
        self.outlasted = {}
        self.spawn = asyncio.create_task
        self.announce_orphans = self.finish = lambda *_: None
        self.fetcher = Fetcher(None, self, self, self, Watcher(self, self, 1, self.wake), self.wake)
        self.fetcher.sources = [Source(name, {}, 60, None, 1, is_ready=count > 0) for name, count in jobs.items()]

    def wake(self):
        asyncio.get_running_loop().call_soon(self.fetcher.advance)

    async def post(self, path, body, *_, wait=0):
        await asyncio.sleep(0.001)
        if path.endswith(":fetch"):
            name = path.split("/")[-1].removesuffix(":fetch")
            count = min(self.jobs[name], 1)
            self.jobs[name] -= count
            return {"jobs": [name] * count}
        ready = [index for index, each in enumerate(body["queues"]) if each["max_jobs"] and self.jobs[each["queue"]]]
        self.peek_count += not wait
        if wait and not ready:
            await asyncio.sleep(wait)
        return {"ready": ready}

    def add(self, jobs, _):
        return [SimpleNamespace(queue=name, length=60) for name in jobs]

    def start(self, leases, _):
        for lease in leases:
            self.started.append(lease.queue)
            self.free = 0
            asyncio.get_running_loop().call_later(self.seconds, setattr, self, "free", 1)
            asyncio.get_running_loop().call_later(self.seconds + 0.0001, self.wake)

    async def run(self, count):
        while len(self.started) < count:
            self.wake()
            await asyncio.sleep(0.01)


@pytest.fixture
def run(monkeypatch):
    loop = VirtualLoop(SkippingSelector())
    monkeypatch.setattr(_clock, "_CLOCK", (loop.time,))
    with asyncio.Runner(loop_factory=lambda: loop):
        yield loop.run_until_complete


def test_a_job_that_arrives_while_the_worker_is_full_takes_the_next_slot(run):
    worker = OneSlot({"a": math.inf, "b": math.inf, "c": math.inf, "rare": 0}, seconds=3)
    run(worker.run(1))
    worker.jobs["rare"] = 1
    run(worker.run(5))
    assert worker.started == ["a", "rare", "b", "c", "a"]


def test_reported_jobs_do_not_pass_a_backlog_twice_in_a_row(run):
    worker = OneSlot({"a": math.inf, "x": 0, "y": 0}, seconds=3)
    run(worker.run(1))
    worker.jobs |= {"x": 1, "y": 1}
    run(worker.run(4))
    assert worker.started == ["a", "x", "a", "y"]


def test_short_jobs_do_not_wait_for_watches(run):
    worker = OneSlot({"a": math.inf, "idle": 0}, seconds=0.02)
    run(worker.run(200))
    assert worker.peek_count == 0


def test_a_stopping_worker_lists_only_the_queues_of_its_running_jobs(tasks, worker):
    def queues():
        return sorted(each["queue"] for listed in tasks.app.workers() for each in listed["queues"])

    extend_tasks("app.task(name='other', queue='other')(lambda: 1)")
    handle = tasks.wait.enqueue("a")
    process = worker("--queues=default,other", f"--shutdown-timeout={3 * WAIT}")
    started("a")
    eventually(lambda: queues() == ["default", "other"])
    process.terminate()
    eventually(lambda: queues() == ["default"])
    finish("a")
    handle.result(WAIT)
    assert process.wait(WAIT) == 0
