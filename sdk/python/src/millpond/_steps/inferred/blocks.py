"""Tells whether unwinding a task could undo its stored steps, as the rollback of a transaction around them would."""

import asyncio
import dis
import functools
import itertools
import sys
import traceback
from collections.abc import Iterable, Iterator
from types import CodeType, FrameType

from ..branches import Branches, frames_of
from ..call import Call, StepCall, current_task

_CALLER_OF_TASKS = "millpond._tasks.execution"


def can_unwind(branches: Branches | None, calls: Iterable[Call]) -> bool:
    """Returns False also if a part of the task is out of sight, on another thread."""
    task = current_task()
    root = frames_of(task)[:1] if task and branches and branches.main else []
    frames = []
    frame: FrameType | None = sys._getframe(1)
    while frame:
        frames.append(frame)
        if frame in root or frame.f_globals.get("__name__") == _CALLER_OF_TASKS:
            break
        frame = frame.f_back
    if not frame or _may_undo(frames):
        return False
    tasks = {*branches.tasks(), *(call.task for call in calls)} if branches else ()
    return not any(_may_undo(_outside_step(frames_of(each))) for each in tasks if each)


def can_see_error(task: asyncio.Task[object]) -> bool:
    """Returns whether an error raised here, in the running task, would pass one of its `try` or `with` blocks."""
    root = getattr(task.get_coro(), "cr_frame", None)
    for frame, _ in traceback.walk_stack(sys._getframe(1)):
        if _is_application(frame) and any(_handlers(frame.f_code, frame.f_lasti)):
            break
        if frame is root:
            return False
    return True


def _is_application(frame: FrameType) -> bool:
    return not str(frame.f_globals.get("__name__")).startswith(("millpond.", "asyncio."))


def _outside_step(frames: list[FrameType]) -> Iterable[FrameType]:
    return itertools.takewhile(lambda frame: frame.f_code is not StepCall.arun.__code__, frames)


def _may_undo(frames: Iterable[FrameType]) -> bool:
    return any(
        "commit" in frame.f_code.co_names or _has_clean_up(frame.f_code, frame.f_lasti)
        for frame in frames
        if _is_application(frame)
    )


@functools.lru_cache(maxsize=256)
def _has_clean_up(code: CodeType, offset: int) -> bool:
    """Returns whether an instruction is inside a `with`, or a `try` that has a `finally` or catches everything."""
    return not all(map(_names_its_errors, _handlers(code, offset)))


def _handlers(code: CodeType, offset: int) -> Iterator[list[dis.Instruction]]:
    """Yields the code that handles an error for each `try` and `with` around an instruction."""
    bytecode = dis.Bytecode(code)
    entries = list(getattr(bytecode, "exception_entries", ()))
    # The code of each handler is itself covered by the next outer one.
    while entry := next((each for each in entries if each.start <= offset < each.end), None):
        entries.remove(entry)
        offset = entry.target
        first, *rest = (each for each in bytecode if each.offset >= offset)
        if first.opname == "PUSH_EXC_INFO":
            yield rest


def _names_its_errors(handler: list[dis.Instruction]) -> bool:
    for instruction in handler:
        if instruction.argval == "BaseException":
            break
        if not instruction.opname.startswith(("LOAD_", "BUILD_", "COPY", "SWAP", "EXTENDED_ARG")):
            return instruction.opname in ("CHECK_EXC_MATCH", "CHECK_EG_MATCH")
    return False
