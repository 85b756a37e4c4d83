"""Runs the SDK tests of released versions on the new server, and compares their failures with expected.toml."""

import argparse
import os
import signal
import sys
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor, as_completed
from fnmatch import fnmatchcase
from pathlib import Path

from expectations import SDKS, Expectations
from files import TestFile, kill_group, running
from trees import TEST_FILES, Tree, copy_server

CORES = os.cpu_count() or 1


def parse_arguments(expectations: Expectations) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/soak/released-tests", description=__doc__)
    parser.add_argument("files", nargs="*", metavar="FILE", help="a file or pattern, such as test_steps.py or 'app/*'")
    parser.add_argument("--release", choices=[release.version for release in expectations.releases])
    parser.add_argument("--sdk", choices=SDKS, help="the release's own SDKs, or those of this checkout")
    parser.add_argument("--language", choices=list(TEST_FILES))
    parser.add_argument("--resume", action="store_true", help="keep the files' last results where they match the list")
    # The tests spend much of their time waiting.
    parser.add_argument("--jobs", type=int, default=3 * CORES, help="files at a time (%(default)s)")
    return parser.parse_args()


def select(tree: Tree, language: str, patterns: list[str], expectations: Expectations) -> list[TestFile]:
    names = [name for name in tree.test_files(language) if any(fnmatchcase(name, each) for each in patterns or ["*"])]
    files = [TestFile(tree, language, name) for name in names]
    return [file for file in files if not expectations.leaves_out(file)]


def likely_duration(file: TestFile) -> tuple[float, int]:
    return (file.last_report().seconds or float("inf"), file.source.stat().st_size)


def describe(file: TestFile, differences: list[str]) -> str:
    return "\n    ".join([str(file), *differences, f"log: {file.output('log')}"])


def run_files(files: list[TestFile], expectations: Expectations, jobs: int) -> list[TestFile]:
    """Prints each file's result as it ends, and returns the files that differ from the list."""
    failed = []
    pool = ThreadPoolExecutor(jobs)
    try:
        longest_first = sorted(files, key=likely_duration, reverse=True)
        futures = {pool.submit(file.run, expectations.left_out_of(file)): file for file in longest_first}
        for done, future in enumerate(as_completed(futures), 1):
            file = futures[future]
            report = future.result()
            result = f"ok     {file}"
            if differences := expectations.differences(file, report):
                failed.append(file)
                result = f"FAILED {describe(file, differences)}"
            print(f"{done:3}/{len(files)} {report.seconds:4.0f} s  {result}", flush=True)
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
        for group in list(running):
            kill_group(group)
    return failed


def run_twice(files: list[TestFile], expectations: Expectations, jobs: int) -> None:
    """Repeats the files that fail, with less load. Some released tests depend on timing, and cannot be corrected."""
    failed = run_files(files, expectations, jobs)
    if failed:
        print("Repeating the files that failed:")
        failed_again = run_files(failed, expectations, min(jobs, CORES))
        for file in failed:
            if file not in failed_again:
                print(f"soak: {file} passed only its second run")


def summarize(files: list[TestFile], expectations: Expectations) -> list[str]:
    """Prints the counts of each suite, and returns the problems."""
    problems = []
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for file in files:
        report = file.last_report()
        suite = f"{file.tree.release.version} {file.language}, {file.tree.sdk} SDK"
        counts[suite].update(result.outcome for result in report.results)
        if differences := expectations.differences(file, report):
            problems.append(describe(file, differences))
    for suite, count in counts.items():
        print(f"soak: {suite}: {count['passed']} passed, {count['failed']} failed, {count['skipped']} skipped")
    return problems


def main() -> int:
    begun = time.monotonic()
    expectations = Expectations()
    options = parse_arguments(expectations)
    # Either ends the tests in progress. A shell's background job would otherwise pass on an ignored SIGINT to them.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    copy_server(Path(os.environ["MILLPOND_BINARY"]))
    releases = [release for release in expectations.releases if options.release in (None, release.version)]
    trees = [Tree(release, sdk) for release in releases for sdk in SDKS if options.sdk in (None, sdk)]
    problems = expectations.invalid_entries()
    files = []
    for tree in trees:
        tree.prepare()
        problems += expectations.stale_files(tree)
        for language in [options.language] if options.language else TEST_FILES:
            selected = select(tree, language, options.files, expectations)
            if not selected and not options.files:
                problems.append(f"{tree.release.version} {tree.sdk}: no {language} test to run")
            files += selected
    for pattern in options.files:
        if not any(fnmatchcase(file.name, pattern) for file in files):
            problems.append(f"{pattern}: no such file, or the list leaves it out")
    due = [file for file in files if not options.resume or expectations.differences(file, file.last_report())]
    run_twice(due, expectations, options.jobs)
    problems += summarize(files, expectations)
    for problem in problems:
        print(f"\nFAILED {problem}")
    verdict = f"{len(problems)} problems" if problems else "every failure is listed"
    print(f"soak: {len(files)} files in {time.monotonic() - begun:.0f} s, {verdict}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
