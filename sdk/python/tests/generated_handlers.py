"""Small handlers as data. They are read from bytes, which Hypothesis generates and shrinks much faster than trees."""

import itertools
from typing import NamedTuple

SIGNALS = ("yes", "no")
KEYED = "keyed"
"""A shared name whose steps read their keys."""
ALWAYS = range(1000)


class Step(NamedTuple):
    name: str | None
    """None for a name of its own."""
    seconds: float = 0
    fails_on: tuple[int, ...] = ()
    retries: int | None = None
    only_in_version: int | None = None


class Wait(NamedTuple):
    signal: str | None
    """None for a sleep."""
    seconds: float | None


class Calls(NamedTuple):
    name: str | None
    endings: tuple[str, ...]
    """The final state of each child."""
    timeout: float | None
    return_exceptions: bool


class Block(NamedTuple):
    kind: str
    parts: list


class Scenario(NamedTuple):
    body: Block
    is_async: bool
    deploy_at_run: int | None
    seed: int
    """Decides the latencies, signals, stops and crashes."""


SEQUENTIAL = ("sequence", "except", "except", "reraise", "wrap", "finally", "loop")
RACES = ("wait_first", "race")
PARALLEL = ("gather", "gather", "return_exceptions", "task_group", *RACES)


class Reader:
    def __init__(self, data, *, is_workflow=False):
        self.is_workflow = is_workflow
        self.bytes = itertools.chain(data, itertools.repeat(0))
        self.is_async = self.pick(*[True] * (7 if is_workflow else 15), False)
        self.deploy_at_run = self.pick(None, None, None, None, 1, 2)
        self.step_names = self.pick(*[(None, "shared")] * 3, (KEYED,))

    def pick(self, *choices):
        return choices[next(self.bytes) % len(choices)]

    def scenario(self):
        seed = next(self.bytes)
        body = Block("sequence", [self.node(3, False), self.pick(Wait(None, 60), Step(None)), self.node(1, False)])
        return Scenario(body, self.is_async, self.deploy_at_run, seed)

    def node(self, depth, is_racing):
        kind = self.pick("step", "step", "step", "wait", "wait", "call", *["block"] * 6 * depth)
        if kind == "step":
            return self.step(is_racing)
        if kind == "call":
            return self.calls()
        if kind == "wait":
            if signal := self.pick(None, None, *SIGNALS):
                return Wait(signal, self.pick(None, None, 0, 90))
            return Wait(None, self.pick(60, 0, 0.01, 120))
        kind = self.pick(*SEQUENTIAL, *(PARALLEL if self.is_async else ("first_signal",)))
        count = self.pick(2, 2, 3) if kind in PARALLEL else {"loop": 1, "first_signal": 0}.get(kind, 2)
        return Block(kind, [self.node(depth - 1, is_racing or kind in RACES) for _ in range(count)])

    def calls(self):
        name = None if self.deploy_at_run or self.is_workflow else self.pick(None, None, "shared")
        count = 2 if name else self.pick(1, 1, 3, 3, 0)
        endings = tuple(self.pick(*["completed"] * 6, "failed", "cancelled") for _ in range(count))
        return Calls(name, endings, self.pick(None, None, None, 90, 0.01), self.pick(False, False, True))

    def step(self, is_racing):
        seconds = self.pick(0, 0, 0.002, 0.002, 0.01, 0.03, 0.03, 1.2)
        if self.is_workflow:
            fails_on = self.pick((), (), (), (1,), (1, 2), (1, 2, 3, 4), ALWAYS)
            return Step(None, seconds, fails_on, self.pick(None, None, 0, 0, 1))
        # A deploy that changes a contestant changes the race, and one that moves a repeated name renumbers it.
        if self.deploy_at_run and not is_racing and (version := self.pick(None, None, 1, 2)):
            return Step(None, seconds, only_in_version=version)
        name = None if self.deploy_at_run else self.pick(*self.step_names)
        return Step(name, seconds, self.pick((), (), (), (1,), (1,), (1, 2), (2,)), self.pick(None, None, None, 0, 1))


def read_scenario(data):
    return Reader(data).scenario()


def read_workflow(data):
    return Reader(data, is_workflow=True).scenario()
