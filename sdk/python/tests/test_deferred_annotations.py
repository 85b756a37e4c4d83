"""Python 3.14 defers annotations by itself. Earlier versions run the same program with the future import."""

import runpy
import sys
from pathlib import Path

PROGRAM = """
from dataclasses import dataclass
from typing import TYPE_CHECKING
from millpond import Millpond, current_job

if TYPE_CHECKING:
    from collections.abc import Sequence

app = Millpond()

@app.task
def total(numbers: Sequence[int]) -> int:
    return sum(numbers)

def first(orders: Sequence[Order]) -> Order:
    return orders[0]

@app.task(typed=True)
def ship(orders: list[Order]) -> Order | None:
    return current_job().step("first", first, orders)

@app.queue_task
def bill(order: Order) -> int:
    return order.id

@dataclass
class Order:
    id: int

handles = total.enqueue([1, 2]), ship.enqueue([Order(7)]), bill.enqueue(Order(8))
drain()
results = [handle.result(0) for handle in handles]
"""


def test_an_annotation_can_name_a_later_or_missing_class(millpond_server):
    future = "" if sys.version_info >= (3, 14) else "from __future__ import annotations"
    Path("program.py").write_text(future + PROGRAM)
    names = runpy.run_path("program.py", {"drain": millpond_server.drain})
    assert names["results"] == [3, names["Order"](7), 8]
