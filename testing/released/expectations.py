"""Reads expected.toml, and compares a file's results with it."""

import tomllib
from collections.abc import Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path

from files import Report, TestFile
from trees import ROOT, TEST_FILES, Release, Tree

SDKS = ("own", "new")
KINDS = ("internal", "corrected", "exception")
UPGRADE_NOTES = "docs/operations/upgrades.md"


@dataclass(frozen=True, kw_only=True)
class Entry:
    releases: list[str]
    sdks: list[str]
    reason: str
    # The tests' names, by file.
    tests: dict[str, list[str]] = field(default_factory=dict)

    def applies_to(self, tree: Tree) -> bool:
        return tree.release.version in self.releases and tree.sdk in self.sdks


@dataclass(frozen=True, kw_only=True)
class LeftOut(Entry):
    # Patterns of whole files.
    files: list[str] = field(default_factory=list)


@dataclass(frozen=True, kw_only=True)
class Failure(Entry):
    kind: str
    # For an exception, the words of the upgrade notes that state it.
    quote: str = ""


class Expectations:
    def __init__(self) -> None:
        listed = tomllib.loads(Path(__file__).with_name("expected.toml").read_text())
        self.releases = [Release(**entry) for entry in listed["release"]]
        self._left_out = [LeftOut(**entry) for entry in listed["left_out"]]
        self._failures = [Failure(**entry) for entry in listed["failure"]]

    def invalid_entries(self) -> list[str]:
        problems = []
        versions = {release.version for release in self.releases}
        for entry in [*self._left_out, *self._failures]:
            if not (entry.reason and set() < set(entry.releases) <= versions and set() < set(entry.sdks) <= set(SDKS)):
                problems.append(f"an entry needs a reason, releases of {sorted(versions)} and SDKs of {SDKS}: {entry}")
        notes = " ".join((ROOT / UPGRADE_NOTES).read_text().split())
        for failure in self._failures:
            if failure.kind not in KINDS:
                problems.append(f"the kind {failure.kind!r} is not one of {KINDS}")
            if failure.kind == "exception" and not (failure.quote and failure.quote in notes):
                problems.append(f"{UPGRADE_NOTES} does not state {failure.quote!r}: {failure.reason}")
        return problems

    def stale_files(self, tree: Tree) -> list[str]:
        """Reports the entries that name a file which the release lacks, or a test in one that never runs."""
        files = [TestFile(tree, language, name) for language in TEST_FILES for name in tree.test_files(language)]
        patterns = [pattern for entry in self._left_out if entry.applies_to(tree) for pattern in entry.files]
        stale = [pattern for pattern in patterns if not any(fnmatchcase(file.name, pattern) for file in files)]
        included = {file.name for file in files if not self.leaves_out(file)}
        for entry in [*self._left_out, *self._failures]:
            if entry.applies_to(tree):
                stale += [name for name in entry.tests if name not in included]
        return [f"{tree.release.version} {tree.sdk} {name}: listed, but there is no such file to run" for name in stale]

    def leaves_out(self, file: TestFile) -> bool:
        entries = [entry for entry in self._left_out if entry.applies_to(file.tree)]
        return any(fnmatchcase(file.name, pattern) for entry in entries for pattern in entry.files)

    def left_out_of(self, file: TestFile) -> list[str]:
        return tests_in(file, self._left_out)

    def differences(self, file: TestFile, report: Report) -> list[str]:
        expected = tests_in(file, self._failures)
        failed = {result.name: result.cause for result in report.results if result.outcome == "failed"}
        passed = {result.name for result in report.results if result.outcome == "passed"}
        problems = [f"failed: {name}\n      {brief(cause)}" for name, cause in failed.items() if name not in expected]
        for name in expected:
            if name not in failed:
                problems.append(f"listed, but {'passed' if name in passed else 'did not run'}: {name}")
        if not failed and not passed:
            problems.append("no test ran")
        return problems


def tests_in(file: TestFile, entries: Sequence[Entry]) -> list[str]:
    return [name for entry in entries if entry.applies_to(file.tree) for name in entry.tests.get(file.name, [])]


def brief(cause: str) -> str:
    return " ".join(cause.split())[:400]
