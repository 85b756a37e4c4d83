"""The base of the objects that stand in for a value which was not stored."""

from typing import NoReturn


class Placeholder:
    """Every operator and conversion calls `_use`."""

    def _use(self) -> NoReturn:
        raise NotImplementedError


for _method in (
    *("bool", "str", "bytes", "format", "int", "float", "index", "hash", "fspath", "call", "enter", "exit", "neg"),
    *("len", "iter", "contains", "getitem", "setitem", "eq", "ne", "lt", "le", "gt", "ge"),
    *(side + name for side in ("", "r") for name in ("add", "sub", "mul", "truediv", "or", "and")),
):
    setattr(Placeholder, f"__{_method}__", lambda self, *_, **__: self._use())
