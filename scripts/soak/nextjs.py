#!/usr/bin/env python3
"""Follows the Next.js section of the deployment guide, and checks a delivery, a retry and a redrive.

The app's files and all commands come from the guide. Only the two ports are replaced, by free ones.
Usage: scripts/soak/nextjs.py [BINARY], by default the release build of millpond.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
GUIDE = ROOT / "docs/guides/deploy-a-vercel-app.md"
PROJECT = ROOT / "testing/blackbox/tests/vercel/nextjs"
PRELOAD = ROOT / "sdk/vercel-preload/millpond-vercel.mjs"
GUIDE_SERVER = "http://127.0.0.1:8400"
GUIDE_APP = "http://127.0.0.1:3000"
COMMAND_SECONDS = 900
WAIT_SECONDS = 120


def read_guide() -> tuple[dict[str, str], list[str]]:
    """Returns the section's files, each named at the end of the text above it, and its shell blocks."""
    section = GUIDE.read_text().split("\n## Deploy a Next.js app\n")[1].split("\n## ")[0]
    files = re.findall(r"`([^`\n]+)`:\n\n```(?:json|ts)\n(.*?)```", section, re.DOTALL)
    return dict(files), re.findall(r"```sh\n(.*?)```", section, re.DOTALL)


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"timed out after {WAIT_SECONDS} s waiting for {what}")
        time.sleep(0.1)


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        sys.exit(f"{what}: found {found}, expected {wanted}")


class Shell:
    """Runs shell blocks in the project, keeping the variables that they export."""

    def __init__(self, directory: Path, binaries: Path) -> None:
        self.directory = directory
        self.exports = ""
        self.replacements: dict[str, str] = {}
        foreign = ("MILLPOND_", "VERCEL", "NODE_ENV", "NODE_OPTIONS")
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith(foreign)}
        self.environment |= {
            "PATH": f"{binaries}{os.pathsep}{os.environ['PATH']}",
            "NEXT_TELEMETRY_DISABLED": "1",
            "NO_COLOR": "1",
        }

    def start(self, block: str, output: int) -> subprocess.Popen[str]:
        for old, new in self.replacements.items():
            block = block.replace(old, new)
        script = self.exports + block
        self.exports += "".join(re.findall(r"^export .*\n", block, re.MULTILINE))
        return subprocess.Popen(
            ["bash", "-euc", script],
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            text=True,
            start_new_session=True,
        )

    def run(self, block: str) -> str:
        with stopping(self.start(block, subprocess.PIPE)) as process:
            output, _ = process.communicate(timeout=COMMAND_SECONDS)
        if process.returncode != 0:
            sys.exit(f"{output}\nexit code {process.returncode} from:\n{block}")
        return output

    @contextmanager
    def serve(self, block: str, log: Path) -> Iterator[str]:
        """Runs a server until the context ends, and yields the URL that it prints."""
        with log.open("w") as output, stopping(self.start(f"exec 2>&1\n{block}\nwait", output.fileno())) as process:

            def urls() -> list[str]:
                return re.findall(r"(http://127\.0\.0\.1:[1-9]\d*)\s", log.read_text())

            try:
                wait_for(f"a URL in {log.name}", lambda: bool(urls()) or process.poll() is not None)
                expect(f"exit code of {block}", process.poll(), None)
                yield urls()[0]
            except BaseException:
                print(f"--- {log.name}\n{log.read_text()}")
                raise


@contextmanager
def stopping(process: subprocess.Popen[str]) -> Iterator[subprocess.Popen[str]]:
    """Kills a process and its children when the context ends."""
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def check_orders(shell: Shell, log: Path, blocks: list[str]) -> None:
    deliver, retry, fail, redrive = blocks

    def printed(pattern: str) -> list[str]:
        return sorted(re.findall(pattern, log.read_text()))

    def dead_letters() -> list[str]:
        return shell.run("millpond peek orders-dead --json").splitlines()

    def await_line(line: str) -> None:
        wait_for(f"the app to print {line!r}", lambda: bool(printed(line)))

    shell.run(deliver)
    await_line("shipped order 1 on delivery 1")
    shell.run(retry)
    await_line("shipped order 2 on delivery 2")
    shell.run(fail)
    wait_for("a dead letter", lambda: bool(dead_letters()))
    await_line("audited order 3")
    expect("orders shipped before the redrive", printed(r"shipped order (\d)"), ["1", "2"])
    shell.run(redrive)
    await_line("shipped order 3")
    # Both groups would have received a wrongly redriven order before this later one.
    shell.run(f"curl -fsS {GUIDE_APP}/api/orders -d '{json.dumps({'id': 4})}'")
    await_line("shipped order 4")
    await_line("audited order 4")
    for verb in ("shipped", "audited"):
        expect(f"orders {verb}", printed(rf"{verb} order (\d)"), ["1", "2", "3", "4"])
    expect("dead letters after the redrive", dead_letters(), [])


def main() -> None:
    target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
    binary = Path(sys.argv[1]) if len(sys.argv) > 1 else target / "release/millpond"
    if not binary.is_file():
        sys.exit(f"{binary} does not exist: run scripts/build")
    files, (build, start, *orders) = read_guide()
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="millpond-nextjs-")))
        shop = shutil.copytree(PROJECT, scratch / "shop")
        shutil.copy(PRELOAD, shop)
        shutil.copy(binary, scratch / "millpond")
        for name, text in files.items():
            (shop / name).parent.mkdir(parents=True, exist_ok=True)
            (shop / name).write_text(text)
        shell = Shell(shop, scratch)
        shell.run("npm ci --ignore-scripts --loglevel=error")
        serve = "millpond serve --listen 127.0.0.1:0 --data-dir ../data"
        server = stack.enter_context(shell.serve(serve, scratch / "server.log"))
        shell.environment["MILLPOND_URL"] = server
        shell.replacements = {GUIDE_SERVER: server, "--port 3000": "--port 0"}
        shell.run(build)
        shell.replacements[GUIDE_APP] = stack.enter_context(shell.serve(start, scratch / "app.log"))
        check_orders(shell, scratch / "app.log", orders)
    version = json.loads((PROJECT / "package.json").read_text())["dependencies"]["next"]
    print(f"soak: Next.js {version} handled a message, a retry and a redrive")


if __name__ == "__main__":
    main()
