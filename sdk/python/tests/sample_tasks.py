"""The application of the tests' workers. A task that waits appends its process to NAME.runs, and ends at NAME.open."""

import asyncio
import contextvars
import ctypes
import functools
import multiprocessing
import os
import subprocess
import sys
import time
from datetime import timedelta
from pathlib import Path

from millpond import Millpond, RetryAfterError, SnoozeError, TerminalError, current_job

app = Millpond(**{os.environ["OPTION"]: os.environ["STORE"]})
app.declare_queue("tenants", group_limit=1)


def record(name, pid=None):
    with open(f"{name}.runs", "a") as file:
        print(pid or os.getpid(), file=file)


@app.lifespan
async def lifespan():
    record("startup")
    yield
    record("shutdown")


@app.task
def add(a, b):
    return a + b


@app.task(queue="other")
async def echo(value):
    return value


def decorated(function):
    @functools.wraps(function)
    def wrapper(*args):
        return function("injected", *args)

    return wrapper


@app.task
@decorated
async def wrapped(first, second):
    return [first, second, current_job().retry_count]


@app.task
def pid():
    return os.getpid()


@app.task
def wait(name, polite=False):
    record(name)
    while not Path(f"{name}.open").exists() and not (polite and current_job().cancelled):
        time.sleep(0.02)
    record(f"{name}-end")
    return name


@app.task
async def sleep(name):
    record(name)
    try:
        await asyncio.Event().wait()
    finally:
        record(f"{name}-end")


@app.task
def hold_gil(name):
    os.mkfifo(f"{name}.open")
    marker = os.open(f"{name}.runs", os.O_WRONLY | os.O_CREAT)
    line = f"{os.getpid()}\n".encode()
    # PyDLL keeps the GIL during its calls, and opening a FIFO waits for a writer.
    library = ctypes.PyDLL(None)
    library.write(marker, line, len(line))
    library.open(f"{name}.open".encode(), os.O_RDONLY)


@app.task
def run_command(name):
    command = subprocess.Popen(["sleep", "1000"])
    record(name, command.pid)
    command.wait()


class Unreadable(RetryAfterError):
    def __init__(self, message):
        pass

    def __getattr__(self, name):
        raise KeyError(name)


@app.task
@decorated
async def wrapped_sleep(_, name):
    await sleep(name)


@app.task
async def wait_on_loop(name, in_thread=False):
    await asyncio.to_thread(wait, name) if in_thread else wait(name)


@app.task
async def exit_in_subtask():
    async def leave():
        sys.exit(3)

    await asyncio.gather(leave())


@app.task
def end(how):
    match how:
        case "flaky" if current_job().retry_count == 0:
            raise ConnectionError("not yet")
        case "terminal":
            raise TerminalError("never")
        case "later":
            raise RetryAfterError("busy", delay=7200)
        case "snooze":
            raise SnoozeError(7200, hold_queue=True)
        case "past" if not Path("snoozed").exists():
            Path("snoozed").touch()
            raise SnoozeError(timedelta(seconds=-1), hold_queue=True)
        case "past" if current_job().retry_count == 0:
            raise RetryAfterError("busy", delay=-0.3)
        case "exit":
            sys.exit(3)
        case "unreadable":
            raise Unreadable("odd")
        case "fork":
            (process := multiprocessing.get_context("fork").Process(target=int)).start()
            process.join()
            return process.exitcode
        case "set":
            return {"tags": {1}}
        case "surrogate":
            current_job().progress("a\ud83d")
            return {"b\ud83d": ["c\ud83d"]}
        case "huge":
            return "x" * 2_000_000
        case "huge error":
            raise ValueError("x" * 2_000_000 + "\ud800")
    return how


@app.task
def fail(message):
    raise ValueError(message)


@app.task
def report(name, lines):
    current_job().progress({"step": 1})
    wait(name)
    for line in range(lines):
        current_job().log(f"line {line}")
    current_job().progress({"step": 2})


@app.task
def clean_up(name):
    """Its first run waits to be stopped, and then for NAME.open."""
    if Path(f"{name}.runs").exists():
        return "again"
    current_job().log("before")
    wait(f"{name}-work", polite=True)
    wait(name)
    current_job().log("after")
    current_job().progress("clean")


@app.task
async def aclean_up(name):
    if Path(f"{name}.runs").exists():
        return "again"
    current_job().log("before")
    try:
        await sleep(f"{name}-work")
    except asyncio.CancelledError as error:
        Path(f"{name}.cause").write_text(str(error))
        await asyncio.to_thread(wait, name)
        current_job().log("after")
        current_job().progress("clean")
        raise


@app.task
async def gather():
    return await current_job().aparent_outputs()


tenant = contextvars.ContextVar("tenant", default=None)


@app.task
def enter(name):
    inherited = tenant.get()
    tenant.set(name)
    return inherited


@app.task
async def aenter(name):
    return enter(name)


@app.task
@decorated
async def wrapped_enter(_, name):
    return enter(name)


@app.task
def chain(count):
    if count:
        chain.using(queue="other" if count % 2 else "default").enqueue(count - 1)


@app.handler("raw")
def raw(job):
    return {"got": job.data}


if expression := os.environ.get("SCHEDULE"):
    app.periodic(expression, args=[1, 2])(add.using(queue="scheduled"))
