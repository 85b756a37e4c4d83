"""Starts a process that runs tasks, as the worker itself was started."""

import asyncio
import dataclasses
import io
import json
import os
import runpy
import signal
import socket
import subprocess
import sys

from .channel import Channel
from .child import Child
from .settings import Settings, StartError, load, refuse_green_threads

_STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
# A new interpreter, because a fork would share the application's connections and lose its threads.
_PROGRAM = (
    "import json, sys; sys.path[:] = json.loads(sys.argv[2])['import_path']; "
    "from millpond._worker.launch import main; main()"
)

_assignment: tuple[Channel, Settings] | None = None


def launch(settings: Settings, channel: socket.socket) -> subprocess.Popen[bytes]:
    arguments = [str(channel.fileno()), json.dumps(dataclasses.asdict(settings))]
    # In its own session, it does not get the terminal's Ctrl-C, and a kill includes the commands that it runs.
    return subprocess.Popen(
        [sys.executable, *_interpreter_flags(), "-P", "-c", _PROGRAM, *arguments],
        cwd=settings.directory,
        stdin=subprocess.PIPE,
        pass_fds=[channel.fileno()],
        start_new_session=True,
    )


def _interpreter_flags() -> list[str]:
    """Returns those that `multiprocessing` passes on, and the ones that it omits."""
    flags: list[str] = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
    flags += [f"-X{name}" if value is True else f"-X{name}={value}" for name, value in sys._xoptions.items()]
    return [*flags, "-u"] if getattr(sys.__stdout__, "write_through", False) else flags


def main() -> None:
    global _assignment
    _assignment = channel, settings = Channel(int(sys.argv[1])), Settings(**json.loads(sys.argv[2]))
    _follow_supervisor(channel.socket)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    match settings.entry_command:
        case ["-m", module, *arguments]:
            sys.argv[1:] = arguments
            runpy.run_module(module, run_name="__main__", alter_sys=True)
        case [script, *arguments]:
            sys.argv[1:] = arguments
            runpy.run_path(script, run_name="__main__")
    serve_if_launched()


def serve_if_launched() -> None:
    """In a process that a supervisor has launched, runs tasks and then exits."""
    if not _assignment:
        return
    channel, settings = _assignment
    try:
        registry = load(settings)
        refuse_green_threads()
        # The application may have set a default timeout for sockets.
        channel.socket.settimeout(None)
        with asyncio.Runner() as runner:
            Child(registry, channel, settings, runner.get_loop()).run()
    except StartError as error:
        channel.send("refused", str(error))
        sys.exit(1)
    sys.exit(0)


def _follow_supervisor(channel: socket.socket) -> None:
    """Leaves stopping to the supervisor, and dies with it even while a task holds the GIL."""
    # systemd signals every process of a service. Unlike SIG_IGN, a handler is not inherited by a task's commands.
    for number in _STOP_SIGNALS:
        signal.signal(number, lambda *_: None)
    lifeline = os.dup(0)
    with open(os.devnull) as nothing:
        os.dup2(nothing.fileno(), 0)
    if sys.platform == "linux":
        import fcntl

        # When the supervisor's end of this pipe closes, the kernel kills the process group, with the tasks' commands.
        fcntl.fcntl(lifeline, fcntl.F_SETOWN, -os.getpid())
        fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)

    def leave() -> None:
        channel.close()
        for number in _STOP_SIGNALS:
            signal.signal(number, signal.SIG_DFL)

    channel.set_inheritable(False)
    os.register_at_fork(after_in_child=leave)
