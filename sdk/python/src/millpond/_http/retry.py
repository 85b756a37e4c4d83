"""When a worker repeats a request: through any outage, and through a proxy's pages unless it has a rule."""

import math
from collections.abc import Callable

from .._clock import now
from .._errors import MillpondError
from .._operation import Operation
from .connection import is_outage, is_worker_outage

# How long a proxy may refuse one request while others pass. It then has a rule against that request.
_PROXY_RULE_AFTER = 30.0


class Retries:
    """The failures of one request. `probe` sends another, to find out whether others pass."""

    def __init__(self, probe: Callable[[], Operation[object]]) -> None:
        self._probe = probe
        self._give_up_at = math.inf

    def may_pass(self, error: MillpondError) -> Operation[bool]:
        """Returns whether to repeat the request."""
        if not is_worker_outage(error):
            return False
        is_refused_alone = not is_outage(error) and (yield from self._reaches_server())
        self._give_up_at = min(self._give_up_at, now() + _PROXY_RULE_AFTER) if is_refused_alone else math.inf
        return now() < self._give_up_at

    def _reaches_server(self) -> Operation[bool]:
        try:
            yield from self._probe()
        except MillpondError as error:
            return not is_worker_outage(error)
        return True
