"""Finds an application's `tasks` modules, and imports no other module for that."""

import importlib.util
import os
import sys
from collections.abc import Iterator, Sequence

from .._errors import invalid_field
from .imports import import_task_module, tracked_import


def import_task_modules(packages: Sequence[str]) -> None:
    """Imports those of these packages, or else those of Django's installed apps."""
    if not packages:
        return _import_from_django_apps()
    for package in packages:
        # Finding a package imports its parents.
        with tracked_import(f"the parents of {package}"):
            modules = list(_task_modules(package))
        if not modules:
            raise invalid_field("autodiscover", package, "a package with a module or package named tasks")
        for module in modules:
            import_task_module(module)


def _task_modules(package: str) -> Iterator[str]:
    spec = importlib.util.find_spec(package)
    for root in (spec.submodule_search_locations or []) if spec else []:
        for directory, directories, files in os.walk(root):
            directories[:] = sorted(filter(_is_source, directories))
            parents = (package + directory.removeprefix(root).replace(os.sep, ".")).split(".")
            for name, extension in map(os.path.splitext, sorted(files)):
                if extension == ".py" and _is_source(name) and "tasks" in (*parents, name):
                    yield ".".join([*parents, name]).removesuffix(".__init__")


def _is_source(name: str) -> bool:
    is_test = name in ("tests", "test", "conftest") or name.startswith("test_") or name.endswith("_test")
    return name.isidentifier() and not is_test and name not in ("__main__", "node_modules")


def _import_from_django_apps() -> None:
    conf = sys.modules.get("django.conf")
    if not os.environ.get("DJANGO_SETTINGS_MODULE") and not (conf and conf.settings.configured):
        raise invalid_field("autodiscover", (), "the names of packages, since DJANGO_SETTINGS_MODULE is not set")
    import django
    from django.apps import apps
    from django.utils.module_loading import module_has_submodule

    if not apps.loading:
        django.setup()
    for app in apps.get_app_configs():
        if app.module and module_has_submodule(app.module, "tasks"):
            for module in (f"{app.name}.tasks", *_task_modules(f"{app.name}.tasks")):
                import_task_module(module)
