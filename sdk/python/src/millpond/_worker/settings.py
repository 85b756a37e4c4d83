"""A worker's settings, and loading the application that they name."""

import importlib
import inspect
import logging
import os
import sys
from dataclasses import dataclass, field

from .._app import Millpond
from .._handle import worker_is_importing
from .._registry import Registry

logger = logging.getLogger("millpond.worker")


class StartError(Exception):
    """Why the worker cannot start. It is shown without a traceback."""


@dataclass(frozen=True)
class Settings:
    target: list[str]
    """`MODULE:NAME`, and the arguments if that is a function."""
    queues: list[str]
    processes: int
    concurrency: int
    shutdown_timeout: float
    max_tasks_per_process: int | None
    drain: bool
    log_level: str
    directory: str = field(default_factory=os.getcwd)
    import_path: list[str] = field(default_factory=lambda: list(map(str, sys.path)))


def load(settings: Settings) -> Registry:
    """Imports the application, and sets up logging unless it has done so."""
    token = worker_is_importing.set(True)
    try:
        app = _find(*settings.target)
    finally:
        worker_is_importing.reset(token)
    level = settings.log_level.upper()
    if not logger.hasHandlers():
        logging.basicConfig(level=level, format="%(asctime)s %(levelname)s [%(process)d] %(name)s: %(message)s")
    logging.getLogger("millpond").setLevel(level)
    return app._registry


def _find(target: str, *arguments: str) -> Millpond:
    module, _, name = target.partition(":")
    if not module or module.startswith(".") or module.endswith(".py") or "/" in module:
        raise StartError(f"the application is {target!r}, expected MODULE:APP, such as tasks:app")
    try:
        found = getattr(importlib.import_module(module), name or "app", None)
    except ModuleNotFoundError as error:
        if not f"{module}.".startswith(f"{error.name}."):
            raise
        raise StartError(f"there is no module {module} in {os.getcwd()} or on the import path") from None
    if inspect.isfunction(found):
        found = found(*arguments)
    if not isinstance(found, Millpond):
        actual = "missing" if found is None else f"a {type(found).__name__}"
        raise StartError(f"{module}:{name or 'app'} is {actual}, expected a Millpond")
    return found
