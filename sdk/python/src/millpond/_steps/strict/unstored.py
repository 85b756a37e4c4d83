"""Stands in for the parts of a step's error that were not stored. Any use fails the job."""

import json
from collections.abc import Callable
from typing import Any, NoReturn

from ..placeholder import Placeholder


class Unstored(Placeholder):
    """It has only the attributes in `fields`, such as the status of an HTTP response."""

    def __init__(self, refuse: Callable[[str], NoReturn], description: str, fields: dict[str, Any]) -> None:
        vars(self).update(fields, _refuse=refuse, _description=description)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """`isinstance` and `match` read this."""
        self._use()

    def __repr__(self) -> str:
        return f"<not stored: {self._description}>"

    def __getattr__(self, name: str) -> Any:
        # Debuggers and error reporters probe for such names.
        if name.startswith("_"):
            raise AttributeError(name)
        if name == "json" and "text" in vars(self):
            return lambda: json.loads(self.text)
        self._refuse(f"the attribute {name} of {self._description}")

    def __bool__(self) -> bool:
        return bool(vars(self)["_truth"]) if "_truth" in vars(self) else self._use()

    def _use(self) -> NoReturn:
        refuse: Callable[[str], NoReturn] = vars(self)["_refuse"]
        refuse(self._description)


def parts_of(value: Unstored) -> tuple[str, dict[str, Any]]:
    """Returns its description and fields."""
    fields = {name: each for name, each in vars(value).items() if name not in ("_refuse", "_description")}
    return vars(value)["_description"], fields
