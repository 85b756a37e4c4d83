"""What a task's jobs count against the limit of their queue."""

import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from decimal import Decimal
from inspect import Signature, iscoroutinefunction
from numbers import Real
from typing import Any

from ._errors import invalid_field
from ._options import COST_MAX, check_cost, given
from ._records import Wire
from ._wire.typed import Types, signature_of


class TaskCost:
    def __init__(self, function: Callable[..., float] | None, default: int | None, types: Types) -> None:
        if function is not None and (not callable(function) or iscoroutinefunction(function)):
            expected = "a function of the task's arguments that is not async; a fixed number is default_cost"
            raise invalid_field("cost", function, expected)
        self.declared = given(cost=check_cost("default_cost", default))
        self._function = function
        self._types = types
        self._accepted = Signature()
        # Some built-in functions have no signature.
        with suppress(ValueError):
            self._accepted = signature_of(function) if function else self._accepted

    def require_limit(self, queue_options: Wire, limits: Mapping[str, Wire], remedy: str) -> None:
        """`limits` has the options of those that the application declares."""
        if not (self._function or self.declared):
            return
        field = "cost" if self._function else "default_cost"
        value = self._function or self.declared["cost"]
        if not (limit := queue_options.get("limit")):
            raise invalid_field(field, value, f"none without a limit: {remedy}")
        if limits.get(limit) and not limits[limit].get("max"):
            raise invalid_field(field, value, f"none, because it applies only to a rate, which the limit {limit} lacks")

    def declared_names(self, options: Wire) -> list[str]:
        """Returns `cost` if the job gets the default, and not the value of a function or of the call."""
        return [] if self._function or "cost" in options else ["cost"]

    def added_to(self, options: Wire, payload: Wire, cost_max: float, *, is_declared: bool) -> Wire:
        """Leaves a declared default to the server, so that queued jobs follow a change and copies do not inherit it.

        One above `cost_max` is sent for the server to refuse, since no worker could declare it.
        """
        if "cost" in options:
            return options
        if self._function is None:
            fits = self.declared.get("cost", 0) <= cost_max
            return options if is_declared and fits else options | self.declared
        args, kwargs = self._arguments(payload)
        cost: Any = self._function(*args, **kwargs)
        if isinstance(cost, bool) or not isinstance(cost, Real | Decimal) or not 0 <= float(cost) <= COST_MAX:
            raise invalid_field("cost", cost, f"a number from 0 to {COST_MAX} from the function of {payload['task']}")
        return options | {"cost": math.ceil(cost)}

    def _arguments(self, payload: Wire) -> tuple[list[Any], Wire]:
        """Returns them as the task receives them, with its defaults if the function has parameters for those."""
        args, kwargs = self._types.arguments(payload["task"], payload["args"], payload["kwargs"], self._types.load)
        with suppress(TypeError):
            bound = self._types.bind(args, kwargs)
            args = list(bound.args)
            kwargs = bound.kwargs
            bound.apply_defaults()
            self._accepted.bind(*bound.args, **bound.kwargs)
            return list(bound.args), bound.kwargs
        return args, kwargs
