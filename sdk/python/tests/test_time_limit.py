"""Workers that stop by themselves, with `--drain` or `--max-time`. They end between steps, and use no attempt.

MILLPOND_TEST_SEED selects other generated jobs, and MILLPOND_TEST_JOBS sets their number.
"""

import json
import os
import random
import sys
from argparse import ArgumentParser, ArgumentTypeError
from collections import Counter
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from support import (
    WAIT,
    eventually,
    extend_tasks,
    finish,
    free_port,
    movable_clock,
    patch_worker,
    runs,
    soak_only,
    started,
)

from millpond import __main__
from millpond._worker import streak
from millpond._worker.command import add_arguments, check_arguments
from millpond._worker.supervisor import Supervisor

SEED = int(os.environ.get("MILLPOND_TEST_SEED", "0"))
JOBS = int(os.environ.get("MILLPOND_TEST_JOBS", "5"))
LIMIT = 10_000

STEPS = """
    @app.task
    def two_steps():
        current_job().step("first", wait, "first")
        return current_job().step("second", wait, "second")
"""
PROGRAMS = """
    from millpond._context import current_run

    def note(name, fails=0):
        with open("steps.log", "a") as file:
            print(name, file=file)
        noted = Path("steps.log").read_text().split()
        # The stop arrives during this step. A coroutine's step must not block the loop that reads it.
        while len(noted) >= int(os.environ["STEPS"]) and current_job().queue == "children":
            if current_run().attempt.is_stopping:
                break
            time.sleep(0.01)
        if noted.count(name) <= fails:
            raise ValueError(name)

    def attempt(job, name, kind, parts):
        if kind == "call":
            return (job.acall if job.task.endswith("aprogram") else job.call)(name, program.prepare(name, parts))
        if kind == "sleep":
            return (job.asleep_for if job.task.endswith("aprogram") else job.sleep_for)(name, 0.01)
        steps = job.using(retries=1, retry_delay=0) if kind == "retried step" else job
        return (steps.astep if job.task.endswith("aprogram") else steps.step)(name, note, name, int(kind != "step"))

    OPTIONS = {"retry_limit": 100, "retry_delay": 0, "retry_backoff": False, "log_failures": False}

    @app.task(queue="children", **OPTIONS)
    def program(name, parts):
        for index, part in enumerate(parts):
            attempt(current_job(), f"{name}.{index}", *part)

    @app.task(**OPTIONS)
    async def aprogram(name, parts):
        for index, part in enumerate(parts):
            await attempt(current_job(), f"{name}.{index}", *part)
"""
# The limit passes after a number of steps, however slow the machine is.
LIMIT_AFTER_STEPS = f"""
    import os, time
    def has_passed():
        with open("steps.log") as file:
            return len(file.readlines()) >= int(os.environ["STEPS"])
    supervisor.now = lambda: time.monotonic() + {LIMIT} * has_passed()
"""


def generate(choose, depth=2):
    kinds = ["step", "step", "step", "sleep", "retried step", "failed attempt", *["call"] * depth]
    chosen = choose.choices(kinds, k=choose.randint(1, 5))
    return [(kind, generate(choose, depth - 1) if kind == "call" else None) for kind in chosen]


def expected_steps(name, parts):
    counts = Counter()
    for index, (kind, inner) in enumerate(parts):
        if kind == "call":
            counts += expected_steps(f"{name}.{index}", inner)
        elif kind != "sleep":
            counts[f"{name}.{index}"] = 1 if kind == "step" else 2
    return counts


@soak_only
def test_generated_jobs_complete_over_repeated_runs_without_repeating_a_step_or_using_a_retry(tasks, worker):
    extend_tasks(PROGRAMS)
    patch_worker(LIMIT_AFTER_STEPS)
    log, choose, expected = Path("steps.log"), random.Random(SEED), Counter()
    log.touch()
    queues = [tasks.app.job_queue(name) for name in ("default", "children")]
    for queue in queues:
        queue.ensure()
    for number in range(JOBS):
        parts = generate(choose)
        queue, task = choose.choice([(queues[0], "tasks.aprogram"), (queues[1], "tasks.program")])
        queue.send({"task": task, "args": [f"job{number}", parts]})
        expected += expected_steps(f"job{number}", parts)

    def jobs():
        return [job for queue in queues for job in queue.find_jobs()]

    outputs = ""
    while any(job.state != "completed" for job in jobs()):
        steps = len(log.read_text().split()) + choose.randint(5, 15)
        drain = ["--drain"] if steps > expected.total() or choose.random() < 0.5 else []
        process = worker(
            f"--max-time={LIMIT}", f"--shutdown-timeout={WAIT}", "--concurrency=3", *drain, STEPS=str(steps)
        )
        assert process.wait(WAIT) == 0
        assert not {job.state for job in jobs()} & {"active", "failed"}
        outputs += process.output()
    assert "--max-time of" in outputs
    assert Counter(log.read_text().split()) == expected
    for job in jobs():
        assert job.retry_count == [kind for kind, _ in job.data["args"][1]].count("failed attempt"), job.data


def test_at_the_limit_running_work_finishes_and_nothing_else_starts(tasks, worker):
    extend_tasks(STEPS)
    advance = movable_clock("supervisor")
    plain = tasks.wait.enqueue("plain")
    stepped = tasks.app.job_queue("default").send({"task": "tasks.two_steps"})
    process = worker(f"--max-time={LIMIT}", f"--shutdown-timeout={WAIT}")
    started("plain"), started("first")
    advance(LIMIT)
    eventually(lambda: "stopping" in process.output())
    late = tasks.wait.enqueue("late")
    # The first signal does not interrupt them.
    process.terminate()
    finish("plain"), finish("first"), finish("second")
    assert process.wait(WAIT) == 0
    assert (plain.result(0), late.get().state, runs("late")) == ("plain", "created", [])
    assert (stepped.get().retry_count, stepped.get().attempts, len(runs("first-end"))) == (0, [], 1)


@soak_only
def test_a_task_that_outlasts_the_shutdown_timeout_is_released(tasks, worker):
    patch_worker(f"supervisor._STOP_MARGIN = {WAIT}")
    advance = movable_clock("supervisor")
    handle = tasks.sleep.enqueue("a")
    process = worker(f"--max-time={LIMIT}", "--shutdown-timeout=0", "--drain")
    started("a")
    advance(LIMIT)
    assert process.wait(WAIT) == 0
    assert (handle.get().state, handle.get().retry_count, handle.get().attempts) == ("created", 0, [])


def test_the_limit_counts_the_import(tasks, worker):
    extend_tasks("time.sleep(1000)")
    process = worker("--max-time=0.01")
    assert process.wait(WAIT) == 1
    assert "during the application's import" in process.output()


def test_a_limit_that_passes_during_a_lifespan_fails_the_run(tasks, worker):
    extend_tasks("""
        @app.lifespan
        async def hang():
            record("lifespan")
            await asyncio.Event().wait()
            yield
    """)
    patch_worker(f"from millpond._worker import link; link.TRY_TIMEOUT = {WAIT}")
    advance = movable_clock("supervisor")
    process = worker(f"--max-time={LIMIT}")
    started("lifespan")
    eventually(lambda: advance(LIMIT) or process.poll() is not None)
    assert process.returncode == 1
    assert "before the first fetch" in process.output().splitlines()[-1]


@pytest.mark.parametrize(("flags", "code"), [(["--drain"], 1), ([f"--max-time={LIMIT}"], 1), ([], 0)])
def test_an_unconfirmed_settlement_after_sigterm_fails_only_a_bounded_run(tasks, server, worker, flags, code):
    advance = movable_clock("supervisor")
    tasks.wait.enqueue("a")
    process = worker(*flags)
    started("a")
    process.terminate()
    eventually(lambda: "stopping" in process.output())
    server.kill()
    finish("a")
    eventually(lambda: advance(60) or process.poll() is not None)
    assert process.returncode == code
    assert "not confirmed the settlement of job" in process.output()


def test_a_drain_waits_for_its_server_at_the_start(tasks, worker, proxy):
    patch_worker(f"supervisor._DRAIN_OUTAGE_MAX = {LIMIT}")
    handle = tasks.add.enqueue(1, 2)
    proxy.before = lambda *_: len(proxy.paths) <= 3 and (503, b"")
    assert worker("--drain", STORE=proxy.url).wait(WAIT) == 0
    assert handle.result(0) == 3


@soak_only
def test_drain_follows_calls_and_failure_tasks_across_queues(tasks, worker):
    extend_tasks("""
        @app.task(queue="a")
        def undo():
            record("undo")

        @app.task(queue="b", on_failure=undo, retry_limit=0)
        def child():
            raise ValueError

        @app.task(on_failure=undo)
        def parent():
            current_job().call("child", child.prepare())
    """)
    tasks.app.job_queue("default").ensure()
    handle = tasks.app.job_queue("default").send({"task": "tasks.parent"})
    assert worker("--drain").wait(WAIT) == 0
    assert (handle.get().state, len(runs("undo"))) == ("failed", 2)


@pytest.mark.parametrize(("flag", "expected"), [("--drain", "gave up"), (f"--max-time={LIMIT}", "was unavailable")])
def test_a_worker_that_never_reaches_its_server_fails(load_tasks, worker, flag, expected):
    load_tasks(url=f"http://127.0.0.1:{free_port()}")
    patch_worker("from millpond._worker import link; link._WARN_AFTER = 0; link.TRY_TIMEOUT = 0.1")
    advance = movable_clock("supervisor", "streak")
    process = worker(flag)
    eventually(lambda: "still trying" in process.output())
    advance(LIMIT)
    assert process.wait(WAIT) == 1
    assert expected in process.output().splitlines()[-1]


@soak_only
def test_a_drain_whose_server_stays_down_lets_its_task_finish_and_fails(tasks, server, worker):
    patch_worker("from millpond._worker import link; link._WARN_AFTER = 0")
    advance = movable_clock("supervisor", "streak")
    tasks.wait.enqueue("a")
    process = worker("--drain")
    started("a")
    server.kill()
    eventually(lambda: "still trying" in process.output())
    advance(LIMIT)
    finish("a"), started("a-end")
    eventually(lambda: advance(60) or process.poll() is not None)
    assert process.returncode == 1
    assert "--drain gave up after 60 s of errors" in process.output().splitlines()[-1]


def test_an_outage_that_ended_while_a_task_ran_does_not_fail_a_drain(monkeypatch):
    monkeypatch.setattr(streak, "now", iter([0, LIMIT]).__next__)
    outage, pool = streak.Streak(), SimpleNamespace(is_idle=False, problem=None)
    parts = SimpleNamespace(_link=SimpleNamespace(outage=outage), _pool=pool, _fetcher=SimpleNamespace(sources=[]))
    outage.add("down"), outage.add("down")
    assert Supervisor._failure_of_drain(parts) is None
    pool.is_idle = True
    assert Supervisor._failure_of_drain(parts) is None


@soak_only
def test_a_drain_fails_if_one_queue_keeps_refusing_fetches(tasks, worker, proxy):
    refusal = 403, json.dumps({"code": "credential_scope", "message": "not this queue", "effect": "none"}).encode()
    proxy.before = lambda path, _: path.endswith("/other:fetch") and refusal
    advance = movable_clock("streak", "fetcher")
    process = worker("--drain", STORE=proxy.url)
    eventually(lambda: "cannot fetch" in process.output())
    eventually(lambda: advance(60) or process.poll() is not None)
    assert process.returncode == 1
    assert "cannot fetch from other" in process.output().splitlines()[-1]


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        *[([f"--max-time={text}"], f"--max-time: '{text}' is not") for text in ("0", "-1", "nan", "inf", "5m")],
        (["--max-time=5", "--reload"], "--max-time is not allowed with --reload"),
        (["--health-port=-1"], "--health-port: '-1' is not an integer from 0 to 65535"),
        (["--health-host=127.0.0.1"], "--health-host needs --health-port"),
        (["--health-port=1", "--health-host="], "--health-host is ''"),
    ],
)
def test_bad_flags_are_refused_by_name(flags, expected, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["millpond", "worker", "tasks:app", *flags])
    with pytest.raises(SystemExit, match="2"):
        __main__.main()
    assert expected in capsys.readouterr().err


def test_the_options_of_call_command_are_checked_too():
    add_arguments(parser := ArgumentParser())
    defaults = vars(parser.parse_args([]))
    assert check_arguments(defaults | {"max_time": timedelta(minutes=1)})["max_time"] == 60
    for name, value in [("max_time", 0), ("max_time", True), ("health_port", 1.5), ("health_port", 65536)]:
        with pytest.raises(ArgumentTypeError, match=f"{name}: '{value}'"):
            check_arguments(defaults | {name: value})


@pytest.mark.parametrize(
    ("per", "flags", "count"), [(1, ["--max-time", "1000"], 2), (2000, ["--max-time", "1000"], 1), (2000, [], 1)]
)
def test_a_drain_waits_for_a_rate_limit_only_within_its_time_limit(tasks, worker, per, flags, count):
    queue = tasks.app.job_queue("default")
    queue.ensure()
    extend_tasks(f"app.declare_queue('default', rate_limit=dict(max=1, per={per}))")
    tasks.app.enqueue_all([tasks.pid.prepare(), tasks.pid.prepare(), tasks.pid.using(delay=500).prepare()])
    assert worker("--drain", *flags).wait(WAIT) == 0
    assert queue.get().completed_count == count
