"""The command line that `python -m millpond worker` and Django's command share."""

import asyncio
import os
import sys
from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from .. import _tracing
from .._errors import MillpondError
from .settings import Settings, StartError, load
from .supervisor import Supervisor


def _number(kind: Callable[[str], float], least: int, most: int) -> Callable[[str], float]:
    def parse(text: str) -> float:
        with suppress(ValueError):
            if least <= kind(text) <= most:
                return kind(text)
        raise ArgumentTypeError(f"{text!r} is not {'an integer' if kind is int else 'a number'} from {least} to {most}")

    return parse


def add_arguments(parser: ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--queues",
        action="extend",
        type=lambda text: [name.strip() for name in text.split(",")],
        default=[],
        metavar="A,B",
        help="the job queues to work (default: those of all tasks and handlers)",
    )
    add("--processes", type=_number(int, 1, 256), default=1, metavar="N", help="processes that run tasks (default: 1)")
    add("--concurrency", type=_number(int, 1, 1000), default=8, metavar="N", help="tasks per process (default: 8)")
    add(
        "--shutdown-timeout",
        type=_number(float, 0, 14 * 86400),
        default=25,
        metavar="SECONDS",
        help="how long tasks may finish after SIGTERM or SIGINT, before their jobs are released (default: 25)",
    )
    add(
        "--max-tasks-per-process",
        type=_number(int, 1, 10**9),
        metavar="N",
        help="replace a process after this many tasks, to bound a memory leak (default: never)",
    )
    add("--drain", action="store_true", help="exit once no job can start and none is running")
    add(
        "--log-level",
        type=str.lower,
        choices=["debug", "info", "warning", "error"],
        default="info",
        help="default: info",
    )


def run_worker(target: list[str], arguments: Mapping[str, Any]) -> int:
    """Runs until a signal or the end of a drain, and returns the exit code."""
    settings = Settings(target, **{name: arguments[name] for name in Settings.__annotations__ if name in arguments})
    try:
        if os.name != "posix":
            raise StartError("the worker does not run on Windows")
        registry = load(settings)
        try:
            # Each poll and heartbeat would start a trace. Tasks run in other processes.
            with _tracing.suppressed():
                asyncio.run(Supervisor(registry, settings).run())
        except MillpondError as error:
            raise StartError(error) from error
    except StartError as error:
        print(f"millpond: {error}", file=sys.stderr)
        return 1
    return 0
