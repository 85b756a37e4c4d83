"""The concurrency of named limits."""

import json
import os
import runpy
import signal
import threading
from types import SimpleNamespace

import pytest
from support import WAIT, eventually, extend_tasks, finish, patch_worker, runs, started, unknown_field

from millpond import Millpond, MillpondError
from millpond._declarations import Declarations
from millpond._operation import run

LIMITED = """
    import fcntl, signal
    from millpond import current_workflow

    one = app.limit("one", concurrency=1)
    for queue in "abc":
        app.declare_queue(queue, limit=one, retry_limit=0)

    @app.task(queue="a")
    def alone(how):
        job = current_job()
        # The kernel also unlocks it for a killed process.
        with open("lock", "w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                record("overlap")
            match how:
                case "crash":
                    os.kill(os.getpid(), signal.SIGKILL)
                case "cancel":
                    alone.using(queue=job.queue).job(job.id).cancel()
                    wait(how, polite=True)
                case "timeout" | "hold":
                    # A timeout frees the place at once, so the next job may start before this one returns.
                    lock.close()
                    wait(how, polite=True)
                case "suspend":
                    job.receive_signal("never")
                case "snooze":
                    raise SnoozeError(7200)
                case "error":
                    raise ValueError(how)
            return end(how)

    @app.workflow(queue="b")
    def factorial(number):
        return number * current_workflow().call("rest", factorial.prepare(number - 1)) if number else 1
"""


@pytest.fixture
def limited(tasks):
    extend_tasks(LIMITED)
    limited = SimpleNamespace(**runpy.run_path("tasks.py", run_name="tasks"))
    with limited.app:
        yield limited


def start(app):
    return run(Declarations(app._client.connection, app._registry.plan([])["declarations"]).apply(None))


def test_a_declaration_or_ensure_sets_the_whole_limit(local):
    def settings():
        info = local.limit("account").get()
        return info.max, info.concurrency, info.group_concurrency, info.active

    account = local.limit("account", concurrency=3, group_concurrency=1)
    local.declare_queue("imports", limit=account)
    queue = local.job_queue("imports")
    handles = [queue.send(group=group) for group in "aabcd"]
    assert [job.id for job in queue.fetch(5)] == [handles[index].id for index in (0, 2, 3)]
    assert settings() == (10**12, 3, 1, 3)
    start(local)
    newer = Millpond()
    newer.task(name="import", queue="imports", limit=newer.limit("account", max=5, per=1, concurrency=4))(lambda: None)
    start(newer)
    assert settings() == (5, 4, None, 3)
    Millpond().limit("account", max=6, per=1).ensure()
    assert settings() == (6, None, None, None)


def test_an_older_server_takes_a_rate_and_refuses_a_concurrency_by_name(proxy, logged):
    def refuse(path, body):
        if b'"concurrency"' in body:
            return unknown_field("limits[0].concurrency" if path.endswith(":declare") else "concurrency")

    def uses(**options):
        app = Millpond(url=proxy.url)
        limit = app.limit("account", **options)
        task = app.task(name="import", queue="imports", limit=limit)(lambda: None)
        return task.enqueue, limit.ensure, lambda: start(app)

    proxy.before = refuse
    for option, rate in [("concurrency", {}), ("group_concurrency", {"max": 1, "per": 1})]:
        for use in uses(**{option: 1}, **rate):
            pytest.raises(MillpondError, use).match(f"\\b{option} of the limit account needs a newer")
    for use in uses(max=1, per=1):
        use()
    assert logged() == []


def test_every_ending_frees_the_limit_for_a_draining_worker_with_several_queues(limited, worker):
    endings = {
        "return": "completed",
        "error": "failed",
        "terminal": "failed",
        "later": "deferred",
        "snooze": "deferred",
        "suspend": "waiting",
        "cancel": "cancelled",
        "crash": "failed",
        "timeout": "failed",
    }
    options = {"later": {"retry_limit": 1}, "timeout": {"expire_in": 1}}
    handles = {
        how: limited.alone.using(queue="abc"[index % 3], **options.get(how, {})).enqueue(how)
        for index, how in enumerate(endings)
    }
    recursive = limited.factorial.enqueue(3)
    assert worker("--drain", "--queues", "a,b,c", "--concurrency", "4").wait(WAIT) == 0
    assert {how: handle.get().status for how, handle in handles.items()} == endings
    assert (recursive.get().output, runs("overlap"), limited.one.get().active) == (6, [], 0)


def test_a_drain_waits_for_the_turn_of_a_worker_that_has_gone(limited, worker, proxy):
    unworked = limited.app.job_queue("c")
    unworked.send(), unworked.send()
    [active] = unworked.fetch()
    handle = limited.alone.enqueue("return")
    is_claimed = False

    def claim_turn(path, _):
        """Frees the place just before the worker's first fetch, while the other queue has the turn."""
        nonlocal is_claimed
        if path.endswith("/a:fetch") and not is_claimed:
            is_claimed = True
            assert not unworked.fetch(wait=0.001)
            unworked.complete(active)

    proxy.before = claim_turn
    assert worker("--drain", "--queues", "a", STORE=proxy.url).wait(WAIT) == 0
    assert handle.get().status == "completed"


def test_a_drain_waits_a_second_for_a_rate_only_if_the_limit_has_a_concurrency(tasks, worker, proxy):
    tasks.app.limit("named", max=1, per=1, group_concurrency=1).ensure()
    tasks.app.limit("named-rate", max=1, per=1).ensure()
    extend_tasks("""
        app.limit("soon", max=1, per=1, concurrency=1)
        app.limit("late", max=1, per=3600, concurrency=1)
        app.limit("rate", max=1, per=1)
        for name in ("soon", "late", "rate", "named", "named-rate"):
            app.declare_queue(name, limit=name)
    """)
    queues = ["soon", "late", "rate", "named", "named-rate"]
    tasks.app.enqueue_all([tasks.pid.using(queue=name).prepare() for name in queues * 2])
    asked = set()
    proxy.before = lambda path, body: b"include_limit_delay" in body and asked.add(path.split("/")[-1])
    assert worker("--drain", "--queues", ",".join(queues), STORE=proxy.url).wait(WAIT) == 0
    counts = {"soon": 2, "named": 2, "late": 1}
    assert {name: tasks.app.job_queue(name).get().completed_count for name in counts} == counts
    # On a slow machine, the second jobs of the others also run without a wait.
    assert asked == {f"{name}:fetch" for name in counts}


def test_a_drain_stops_waiting_for_a_turn_that_never_comes(limited, worker, proxy):
    patch_worker("supervisor._TURN_WAIT_MAX = 0.3")
    proxy.before = lambda path, _: path.endswith(":fetch") and (200, b'{"jobs": [], "limit_delay": "0.1s"}')
    assert worker("--drain", "--queues", "a", STORE=proxy.url).wait(WAIT) == 0


@pytest.mark.parametrize("ending", ["stop", "kill"])
def test_the_end_of_a_worker_frees_the_limit(limited, worker, ending):
    limited.alone.using(heartbeat=1 if ending == "kill" else 1000).enqueue("hold")
    process = worker("--queues", "a", "--shutdown-timeout", "0")
    eventually(lambda: runs("hold") or limited.app.job_queue("a").get().failed_count)
    limited.factorial.enqueue(0)
    os.kill(process.pid, signal.SIGTERM if ending == "stop" else signal.SIGKILL)
    process.wait(WAIT)
    eventually(lambda: limited.app.job_queue("b").fetch())


def test_a_worker_without_a_free_slot_neither_watches_nor_fetches(limited, worker, proxy):
    # The proxy holds a watch for only the idle queue, and the worker does not give up on it, so it has to withdraw it.
    patch_worker(f"""
        from millpond._worker import watcher
        watcher.LONG_POLL = {10 * WAIT}
        watcher.duration = lambda seconds: f"{{min(seconds, 20)}}s"
    """)
    # By number, because the proxy's threads can see the watches out of order.
    watched = {}
    withdrawn = threading.Event()

    def note_watch(path, body):
        if path.endswith(":watch"):
            watch = json.loads(body)
            queues = watched[watch["number"]] = {each["queue"] for each in watch["queues"] if each["max_jobs"]}
            if queues == {"a"}:
                withdrawn.wait(2 * WAIT)

    proxy.before = note_watch
    worker("--queues", "default,a", "--concurrency", "1", STORE=proxy.url)
    eventually(lambda: {"default", "a"} in [*watched.values()])
    limited.wait.enqueue("busy")
    started("busy")
    withdrawal = eventually(lambda: not watched[last := max([*watched])] and last)
    withdrawn.set(), proxy.paths.clear()
    waiting = limited.alone.enqueue("return")
    limited.factorial.enqueue(0)
    other = limited.app.job_queue("b")
    other.complete(eventually(other.fetch))
    assert not any(queues for number, queues in [*watched.items()] if number > withdrawal)
    assert not any(path.endswith(":fetch") for path in proxy.paths)
    finish("busy")
    assert waiting.result(WAIT) == "return"
