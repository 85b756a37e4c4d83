"""Runs empty tasks on each system in turn, with two processes, and then follows the memory of Millpond's worker."""

import importlib
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import ModuleType

from support import Postgres, eventually, free_port, listens

ROUNDS = int(os.environ.get("ROUNDS", "5"))
TASKS = int(os.environ.get("MESSAGES", "5000"))
MEMORY_TASKS = int(os.environ.get("MEMORY_MESSAGES", "1000000"))
FAILING_TASKS = 10_000
MODEL_MEGABYTES = 150
ENQUEUES = 1000
MILLPOND = "millpond worker on_millpond:app --processes 2 --log-level warning"
CELERY = "celery -q -A on_celery worker -c 2 -l error --without-gossip --without-mingle --without-heartbeat"
PROCRASTINATE = "procrastinate --log-level warning --app on_procrastinate.app worker --concurrency 8"
SYSTEMS = {
    "Millpond on SQLite": ("on_millpond", "directory", [MILLPOND]),
    "Millpond on PostgreSQL": ("on_millpond", "database", [MILLPOND]),
    "Millpond on SQLite, `--concurrency 1`": ("on_millpond", "directory", [f"{MILLPOND} --concurrency 1"]),
    "Celery on Redis": ("on_celery", "redis", [CELERY]),
    "Procrastinate": ("on_procrastinate", "database", [PROCRASTINATE] * 2),
}


@contextmanager
def running(*command: str, stderr: int | None = None) -> Iterator[int]:
    with subprocess.Popen(command, cwd=Path(__file__).parent, stdout=subprocess.DEVNULL, stderr=stderr) as process:
        try:
            yield process.pid
        finally:
            process.terminate()


@contextmanager
def opened(module: str, kind: str) -> Iterator[ModuleType]:
    """Loads a system on a new store."""
    with tempfile.TemporaryDirectory() as store, ExitStack() as stack:
        if kind == "database":
            postgres = Postgres(fsync="on")
            stack.callback(postgres.remove)
            store = postgres.create_database()
        elif kind == "redis":
            options = f"--bind 127.0.0.1 --port {(port := free_port())} --appendonly yes --appendfsync always"
            stack.enter_context(running("redis-server", *options.split(), "--save", "", "--dir", store))
            eventually(lambda: listens(port))
            store = f"redis://127.0.0.1:{port}"
        os.environ["STORE"] = store
        sys.modules.pop(module, None)
        system = importlib.import_module(module)
        stack.callback(system.close)
        system.set_up()
        os.sync()
        yield system


def reach(system: ModuleType, most: float) -> tuple[int, float]:
    """Waits until at most this many tasks remain, and returns their number and the time."""
    while (count := system.remaining()) > most:
        time.sleep(0.1)
    return count, time.perf_counter()


def measure(system: ModuleType, workers: list[str]) -> tuple[float, float]:
    """Returns the tasks per second, without the workers' start, and the median milliseconds of an enqueue."""
    times = []
    for _ in range(ENQUEUES):
        started = time.perf_counter()
        system.enqueue()
        times.append((time.perf_counter() - started) * 1000)
    system.fill(TASKS - ENQUEUES)
    with ExitStack() as stack:
        for worker in workers:
            stack.enter_context(running(sys.executable, "-m", *worker.split()))
        (first, start), (last, end) = reach(system, TASKS * 0.9), reach(system, TASKS * 0.1)
    return (first - last) / (end - start), statistics.median(times)


def megabytes(parent: int) -> float:
    """Returns the resident memory of a process and its children."""
    sizes = subprocess.check_output(["ps", "-o", "rss=", "--pid", str(parent), "--ppid", str(parent)])
    return sum(map(int, sizes.split())) * 1024 / 1e6


def follow_memory(task: str, count: int) -> None:
    command, step = [sys.executable, "-m", *MILLPOND.split()], count // 10
    with opened("on_millpond", "directory") as system, running(*command, stderr=subprocess.DEVNULL) as worker:
        for tenth in range(1, 11):
            system.app.enqueue_all([getattr(system, task).prepare()] * step)
            reach(system, 0)
            print(f"The worker after {tenth * step:,} {task} tasks: {megabytes(worker):.1f} MB", flush=True)


def worker_megabytes(model_megabytes: int) -> float:
    """Returns the memory of a worker with one process, after a task, if its module loads a model of this size."""
    command = [sys.executable, "-m", *MILLPOND.split(), "--processes", "1"]
    with (
        opened("on_millpond", "directory") as system,
        running("env", f"MODEL_MEGABYTES={model_megabytes}", *command) as worker,
    ):
        system.enqueue()
        reach(system, 0)
        return megabytes(worker)


def count_model_copies() -> None:
    without = worker_megabytes(0)
    loaded = worker_megabytes(MODEL_MEGABYTES)
    copies = (loaded - without) / MODEL_MEGABYTES
    print(
        f"Copies of a {MODEL_MEGABYTES} MB model: {copies:.2f} ({loaded:.0f} MB, against {without:.0f} MB without it)"
    )


def spread(values: tuple[float, ...], form: str) -> str:
    return f"{statistics.median(values):{form}} ({min(values):{form}}–{max(values):{form}})"


def main() -> None:
    results: dict[str, list[tuple[float, float]]] = {}
    for _ in range(ROUNDS):
        for name, (module, kind, workers) in SYSTEMS.items():
            with opened(module, kind) as system:
                results.setdefault(name, []).append(measure(system, workers))
    print("| System | Tasks per second | One enqueue (ms) |\n| --- | ---: | ---: |")
    for name, rounds in results.items():
        rates, times = zip(*rounds, strict=True)
        print(f"| {name} | {spread(rates, ',.0f')} | {spread(times, '.2f')} |", flush=True)
    count_model_copies()
    follow_memory("empty", MEMORY_TASKS)
    follow_memory("failing", FAILING_TASKS)


if __name__ == "__main__":
    main()
