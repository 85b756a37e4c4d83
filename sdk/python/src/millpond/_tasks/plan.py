"""What a worker's supervisor knows about its application. It is plain JSON, so the supervisor need not import that."""

from typing import TypedDict

from .._declarations import Declared
from .._records import Wire


class Plan(TypedDict):
    queues: list[str]
    """Those that this worker takes jobs from."""
    default_queues: list[str]
    undeclared: list[str]
    """The selected queues that the application does not mention."""
    fetch_options: dict[str, Wire]
    batch_sizes: dict[str, int]
    """By queue, the most jobs in one call of its batch handler."""
    concurrency: dict[str, int]
    """By queue, the most jobs that this worker runs at once."""
    schedules: list[Wire]
    """The body of each `:schedule` request, with its `queue`."""
    declarations: Declared
