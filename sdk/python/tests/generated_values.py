"""Values of every kind that a workflow restores, and some that it refuses."""

import collections
import dataclasses
import enum
from datetime import UTC, timedelta, timezone
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

from hypothesis import strategies as st
from pydantic import BaseModel


class Size(enum.Enum):
    SMALL = (1, 2)
    LARGE = "large"


class Access(enum.IntFlag):
    READ = 1
    WRITE = 2


@dataclasses.dataclass(frozen=True)
class Box:
    content: object


class Pair(NamedTuple):
    left: object
    right: object = None


class Model(BaseModel):
    content: Any
    note: str = "unset"


class Text(str):
    pass


class Rejected(Exception):
    def __init__(self, *, content):
        super().__init__("rejected", content)
        self.content = content


ZONES = st.sampled_from([None, UTC, timezone(timedelta(hours=1), "CET"), ZoneInfo("Europe/Berlin")])
RESTORED = st.one_of(
    *(st.none(), st.booleans(), st.integers(), st.floats(), st.text(max_size=5), st.binary(max_size=5)),
    *(st.decimals(), st.uuids(), st.dates(), st.timedeltas(), st.datetimes(timezones=ZONES), st.times(timezones=ZONES)),
    st.sampled_from([*Size, Access.READ | Access.WRITE, "tuple", "error"]),
)
REFUSED = st.sampled_from([{1, 2}, Text("a"), collections.Counter("a"), object(), range(2)])


def containers(parts):
    return st.one_of(
        *(st.lists(parts, max_size=3), st.lists(parts, max_size=3).map(tuple), parts.map(Box), parts.map(Pair)),
        st.dictionaries(st.sampled_from(["a", "b", 1, (2,), None]), parts, max_size=3),
        parts.map(lambda content: Model(content=content)),
    )


RESTORED_VALUES = st.recursive(RESTORED, containers, max_leaves=6)
REFUSED_VALUES = st.recursive(
    REFUSED, lambda parts: st.one_of(*(parts.map(each) for each in (Box, Pair, lambda it: [it])))
)
