"""`python -m millpond worker MODULE:APP`, and `check-waiting`."""

import argparse
import sys

from . import _check_command
from ._version import __version__
from ._worker.command import add_arguments, check_arguments, reload_if_asked, run_worker


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m millpond", epilog="The `millpond` command inspects queues and serves the dashboard."
    )
    parser.add_argument("--version", action="version", version=f"millpond {__version__}")
    commands = parser.add_subparsers(dest="command", required=True)
    worker = commands.add_parser("worker", help="run an application's tasks")
    check = commands.add_parser("check-waiting", help="replay waiting jobs with this code, and exit 1 on a problem")
    for command in (worker, check):
        command.add_argument(
            "target", metavar="MODULE:APP", help="a Millpond, or a function that returns one, as in tasks:app"
        )
    add_arguments(worker)
    _check_command.add_arguments(check)
    arguments = vars(parser.parse_args())
    if arguments.pop("command") == "check-waiting":
        _check_command.become_check([arguments["target"]], arguments)
    try:
        arguments = check_arguments(arguments)
    except argparse.ArgumentTypeError as error:
        worker.error(str(error))
    reload_if_asked(arguments)
    return run_worker([arguments.pop("target")], arguments)


if __name__ == "__main__":
    sys.exit(main())
