"""Runs one test file of a release in its own process, and keeps its log and results."""

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

from trees import SERVER, TEST_FILES, WORK, Tree

NODE_RUNNER = Path(__file__).with_name("node-file.mjs")
# Only detects a hang.
FILE_TIMEOUT_SECONDS = 900
# The name of a failure outside any test, such as that of an import.
WHOLE_FILE = "(file)"
# MILLPOND_SOAK would select the long forms of tests, and every Node process would parse the certificates.
UNSET = ("MILLPOND_SOAK", "MILLPOND_PUSHES", "CARGO_TARGET_DIR", "NODE_EXTRA_CA_CERTS")


class Result(NamedTuple):
    name: str
    outcome: str
    cause: str


@dataclass(frozen=True)
class Report:
    seconds: float
    results: list[Result]


@dataclass(frozen=True)
class TestFile:
    tree: Tree
    language: str
    name: str

    def __str__(self) -> str:
        return f"{self.tree.release.version} {self.tree.sdk} {self.name}"

    @property
    def source(self) -> Path:
        return self.tree.path / TEST_FILES[self.language][0] / self.name

    def output(self, extension: str) -> Path:
        return WORK / "results" / self.tree.path.name / f"{self.name}.{extension}"

    def last_report(self) -> Report:
        """Returns an empty report if the file has not run."""
        if not self.output("json").exists():
            return Report(0, [])
        seconds, results = json.loads(self.output("json").read_text())
        return Report(seconds, [Result(*result) for result in results])

    def run(self, left_out: list[str]) -> Report:
        raw = self.output("raw")
        raw.parent.mkdir(parents=True, exist_ok=True)
        raw.write_text("")
        begun = time.monotonic()
        if self.language == "python":
            plugins = ["-p", "no:millpond", "-p", "millpond._pytest_plugin", "-p", "no:cacheprovider"]
            options = ["-q", "--tb=short", f"--junitxml={raw}"]
            options += [f"--deselect=tests/{self.name}::{test}" for test in left_out]
            failure = self._execute([sys.executable, "-m", "pytest", *plugins, *options, str(self.source)])
            results = read_junit(raw)
        else:
            failure = self._execute(["node", str(NODE_RUNNER), str(self.source), str(raw), *left_out])
            results = [Result(*json.loads(line)) for line in raw.read_text().split("\n") if line]
        raw.unlink()
        if failure:
            results.append(Result(WHOLE_FILE, "failed", failure))
        report = Report(time.monotonic() - begun, results)
        self.output("json").write_text(json.dumps([report.seconds, results], indent=1))
        return report

    def _execute(self, command: list[str]) -> str | None:
        """Returns why the runner did not finish, if it did not. Ends the processes that it leaves."""
        variables = {name: value for name, value in os.environ.items() if name not in UNSET}
        variables["MILLPOND_BINARY"] = str(SERVER)
        variables["PYTHONPATH"] = str(self.tree.path / "sdk/python/src")
        with self.output("log").open("w") as log:
            process = subprocess.Popen(
                command,
                cwd=self.tree.path / "sdk" / self.language,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=0,
            )
        running.add(process.pid)
        try:
            status = process.wait(FILE_TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            return f"still running after {FILE_TIMEOUT_SECONDS} s"
        finally:
            kill_group(process.pid)
            running.discard(process.pid)
            process.wait()
        # Pytest exits with 1 if tests have failed.
        finished = (0, 1) if self.language == "python" else (0,)
        return None if status in finished else f"the runner exited with {status}"


# The process groups of the files in progress.
running: set[int] = set()


def kill_group(group: int) -> None:
    with suppress(ProcessLookupError):
        os.killpg(group, signal.SIGKILL)


def read_junit(path: Path) -> list[Result]:
    if path.stat().st_size == 0:
        return []
    results = []
    for case in ElementTree.parse(path).iter("testcase"):
        # The class name is `tests.MODULE`, followed by that of the test's class if it has one.
        name = " > ".join([*case.attrib["classname"].split(".")[2:], case.attrib["name"]])
        if failures := case.findall("failure") + case.findall("error"):
            results.append(Result(name, "failed", failures[0].get("message", "")))
        else:
            results.append(Result(name, "skipped" if case.findall("skipped") else "passed", ""))
    return results
