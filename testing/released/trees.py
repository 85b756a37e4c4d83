"""Checkouts of a release, in which its tests find either its own SDKs or the new ones at the usual paths."""

import json
import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
WORK = TARGET / "released-tests"
# Some tests find the server's process by this file name.
SERVER = WORK / "millpond"

# The tests of every release use the packages that the checkout has installed for these.
NPM_PROJECTS = (
    "sdk/typescript/test/support/orms",
    "sdk/typescript/test/support/runners",
    "crates/dashboard/browser",
)
SDK_DIRECTORIES = ("sdk/typescript/dist", "sdk/python/src", "sdk/vercel-asgi", "sdk/vercel-preload")
TEST_FILES = {"typescript": ("sdk/typescript/test", "**/*.test.mjs"), "python": ("sdk/python/tests", "test_*.py")}


def copy_server(binary: Path) -> None:
    WORK.mkdir(parents=True, exist_ok=True)
    # A rename, because another run may be using the last copy.
    os.replace(shutil.copy(binary, SERVER.with_suffix(".new")), SERVER)


@dataclass(frozen=True)
class Release:
    version: str
    commit: str
    # For each private module that its tests import, the modules that have its contents now.
    moved: dict[str, list[str]]
    # Support files of its tests that call private code. With the new SDKs, the checkout's versions replace them.
    replaced: list[str]


@dataclass(frozen=True)
class Tree:
    release: Release
    sdk: str

    @property
    def path(self) -> Path:
        return WORK / f"{self.release.version}-{self.sdk}"

    def test_files(self, language: str) -> list[str]:
        directory, pattern = TEST_FILES[language]
        tests = self.path / directory
        return sorted(str(file.relative_to(tests)) for file in tests.glob(pattern))

    def prepare(self) -> None:
        marker = self.path / ".checked-out"
        if not marker.exists() or marker.read_text() != self.release.commit:
            self._check_out()
            marker.write_text(self.release.commit)
        if self.sdk == "new":
            self._copy_new_sdks()
            for old, new in self.release.moved.items():
                self._forward(old, new)

    def _check_out(self) -> None:
        shutil.rmtree(self.path, ignore_errors=True)
        (self.path / "target").mkdir(parents=True)
        archive = subprocess.run(["git", "archive", self.release.commit], cwd=ROOT, stdout=subprocess.PIPE, check=True)
        subprocess.run(["tar", "--extract"], cwd=self.path, input=archive.stdout, check=True)
        (self.path / "target/debug").symlink_to(TARGET / "debug")
        for project in NPM_PROJECTS:
            (self.path / project / "node_modules").symlink_to(ROOT / project / "node_modules")
        # A release's SDK and tests are written for the major versions in its own lockfile.
        subprocess.run([ROOT / "scripts/node-modules", self.path / "sdk/typescript"], check=True)
        if self.sdk == "own":
            subprocess.run(["npm", "run", "--silent", "build"], cwd=self.path / "sdk/typescript", check=True)

    def _copy_new_sdks(self) -> None:
        for directory in SDK_DIRECTORIES:
            shutil.rmtree(self.path / directory, ignore_errors=True)
            shutil.copytree(ROOT / directory, self.path / directory)
        for file in ["sdk/typescript/package.json", *self.release.replaced]:
            shutil.copy(ROOT / file, self.path / file)
        self._link_new_dependencies()

    def _link_new_dependencies(self) -> None:
        """Gives the new TypeScript SDK its runtime dependencies, as an upgrade would."""
        for name in json.loads((ROOT / "sdk/typescript/package.json").read_text())["dependencies"]:
            package = f"sdk/typescript/node_modules/{name}"
            link = self.path / package
            if not link.is_symlink():
                shutil.rmtree(link, ignore_errors=True)
                link.parent.mkdir(exist_ok=True)
                link.symlink_to(ROOT / package)

    def _forward(self, old: str, new: list[str]) -> None:
        """Writes a module at the old path that exports the new ones."""
        if old.startswith("millpond."):
            [module] = new
            file = self.path / "sdk/python/src" / f"{old.replace('.', '/')}.py"
            # An alias, so that a test which patches the old module changes the new one.
            source = f"import importlib, sys\nsys.modules[__name__] = importlib.import_module({module!r})\n"
        else:
            file = self.path / "sdk/typescript/dist" / old
            up = "../" * old.count("/") or "./"
            source = "".join(f"export * from '{up}{module}'\n" for module in new)
        file.parent.mkdir(exist_ok=True)
        with file.open("x") as created:
            created.write(source)
