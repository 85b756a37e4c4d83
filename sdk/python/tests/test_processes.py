"""How the processes that run tasks start, use memory, are interrupted and die."""

import os
import signal
import sys

import pytest
from support import (
    UNHURRIED_STOP,
    WAIT,
    eventually,
    extend_tasks,
    failure,
    finish,
    is_running,
    patch_worker,
    ran_once,
    runs,
    started,
    timeouts_after,
)

MORE = """
    import contextlib, gc, signal, threading, weakref
    from millpond import TaskTimeout

    gc.disable()
    buffers, leaked, loops = weakref.WeakSet(), [], []

    class Buffer: ...

    @app.lifespan
    async def remember_loop():
        loops.append(asyncio.get_running_loop())
        yield
        record(f"closed-on-{threading.current_thread().name}")

    @app.task
    def allocate(snooze=False):
        buffers.add(buffer := Buffer())
        try:
            raise SnoozeError(1000) if snooze else ValueError(buffer.__class__)
        except Exception as error:
            kept = error
        raise kept

    @app.task
    async def aallocate():
        await asyncio.to_thread(allocate)

    @app.task
    def count_buffers():
        return len(buffers)

    @app.task
    def leak():
        leaked.append(b"x" * 300_000_000)
        return os.getpid()

    @app.task
    def use_signal():
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        with contextlib.suppress(RuntimeError):
            assert not asyncio.get_event_loop().is_running()
        return asyncio.run_coroutine_threadsafe(asyncio.sleep(0, "from the loop"), loops[0]).result()

    @app.task
    async def ause_signal():
        signal.signal(signal.SIGALRM, signal.SIG_DFL)

    @app.task(no_retry_on=TaskTimeout)
    def stubborn(pause):
        try:
            record("command", subprocess.Popen(["sleep", "1000"]).pid)
            while True:
                try:
                    time.sleep(pause)
                except Exception:
                    pass
        finally:
            record(type(sys.exception()).__name__)

    @app.task(retry_on=ConnectionError)
    async def astubborn(pause):
        stubborn(pause)

    @app.task
    def flags():
        return [__debug__, sys._xoptions["own"], sys.warnoptions, sys.stdout.write_through]
"""


@pytest.fixture
def send(tasks):
    extend_tasks(MORE)
    queue = tasks.app.job_queue("default")
    return lambda name, *args, **options: queue.send({"task": f"tasks.{name}", "args": args}, **options)


@pytest.mark.parametrize("source", ["", "app.on('failed', lambda _: None)"])
def test_an_attempt_frees_its_variables_without_a_garbage_collection(send, worker, source):
    extend_tasks(source)
    send("allocate", retry_limit=0), send("aallocate", retry_limit=0), send("allocate", True)
    worker("--concurrency", "1")
    assert send("count_buffers").result(WAIT) == 0


def test_a_process_over_its_memory_limit_is_replaced_after_its_tasks(tasks, send, worker):
    process = worker("--max-memory-per-process", "250MB")
    neighbour = tasks.wait.enqueue("a")
    assert started("a") == send("pid").result(WAIT) == send("leak").result(WAIT)
    later = send("pid")
    finish("a")
    assert later.result(WAIT) != started("a")
    assert ran_once(neighbour) and started("shutdown") == started("a")
    assert "limit 250 MB" in process.output()


def test_a_lone_task_has_the_main_thread_and_the_loop_goes_on(send, worker):
    handles = [send(name, retry_limit=0) for name in ("use_signal", "ause_signal", "use_signal")]
    assert worker("--concurrency", "1", "--drain").wait(WAIT) == 0
    assert [handle.result(0) for handle in handles] == ["from the loop", None, "from the loop"]
    assert runs("closed-on-MainThread")


def test_a_lone_function_can_run_the_event_loop_of_the_import_or_else_a_new_one(send, worker):
    extend_tasks("""
        asyncio.set_event_loop(imported := asyncio.new_event_loop())

        @app.task
        def run_loop(then=None):
            loop = asyncio.get_event_loop()
            loop.run_until_complete(asyncio.sleep(0))
            if then == "close":
                loop.close()
            if then == "remove":
                asyncio.run(asyncio.sleep(0))
            return loop is imported
    """)
    calls = [["run_loop"], ["ause_signal"], ["run_loop", "close"], ["run_loop", "remove"], ["run_loop"]]
    handles = [send(*call, retry_limit=0) for call in calls]
    worker("--concurrency", "1")
    assert [handle.result(WAIT) for handle in handles] == [True, None, True, False, False]


@pytest.mark.parametrize(
    ("name", "concurrency", "pause"), [("stubborn", "1", 1000), ("astubborn", "1", 1000), ("stubborn", "8", 0.01)]
)
def test_a_timeout_lets_a_task_clean_up_and_stores_its_stack(send, worker, name, concurrency, pause):
    patch_worker(timeouts_after("command"))
    patch_worker(UNHURRIED_STOP)
    worker("--concurrency", concurrency)
    error = failure(handle := send(name, pause, expire_in=1))
    assert (error["name"], handle.get().retry_count) == ("TaskTimeout", 0)
    assert "in stubborn" in error["stack"]
    [process] = runs("TaskTimeout")
    assert not is_running(process)
    eventually(lambda: not is_running(started("command")))


@pytest.mark.parametrize(("concurrency", "pause"), [("1", 1000), ("8", 0.01)])
def test_a_shutdown_lets_a_task_clean_up(send, worker, concurrency, pause):
    patch_worker(UNHURRIED_STOP)
    process = worker("--concurrency", concurrency, "--shutdown-timeout", "0")
    handle = send("stubborn", pause)
    started("command")
    process.terminate()
    assert process.wait(WAIT) == 0
    assert runs("TaskInterrupted") and (handle.get().state, handle.get().attempts) == ("created", [])


def test_the_jobs_of_a_shared_process_that_dies_run_again_alone(tasks, worker):
    healthy, cancelled, culprit = (tasks.wait.using(retry_limit=0).enqueue(name, True) for name in "bca")
    worker()
    [shared] = {started(name) for name in "abc"}
    worker()
    started("startup", 2)
    os.kill(shared, signal.SIGKILL)
    os.kill(started("a", 2), signal.SIGKILL)
    assert failure(culprit)["name"] == "ProcessDied"
    started("c", 2)
    assert runs("b") == [shared]
    cancelled.cancel()
    started("c-end"), finish("b")
    assert ran_once(healthy)


def test_interpreter_flags_reach_tasks_and_a_logging_configuration_does_not_silence_the_worker(tasks, send, spawn):
    extend_tasks("""
        import logging.config
        handlers = {"console": {"class": "logging.StreamHandler"}}
        logging.config.dictConfig({"version": 1, "handlers": handlers, "root": {"handlers": ["console"]}})
    """)
    flags, _ = send("flags"), send("fail", "no such invoice", retry_limit=0)
    process = spawn(sys.executable, "-Ou", "-Xown=1", "-Wignore", "-m", "millpond", "worker", "tasks", "--drain")
    assert process.wait(WAIT) == 0
    assert flags.result(0) == [False, "1", ["ignore"], True]
    assert "ValueError: no such invoice" in process.output() and "working default" in process.output()
