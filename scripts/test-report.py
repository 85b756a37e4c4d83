#!/usr/bin/env python3
"""Prints the slowest and the failed tests of each JUnit report in the directory that the argument names."""

import sys
from pathlib import Path
from xml.etree import ElementTree

SLOWEST = 5


def seconds(case: ElementTree.Element) -> float:
    return float(case.get("time", 0))


def show(title: str, cases: list[ElementTree.Element]) -> None:
    if cases:
        print(f"\n{title}:")
    for case in cases:
        # Node gives every test the class "test".
        group = case.get("classname", "test")
        print(f"{seconds(case):6.0f} s  {'' if group == 'test' else group + ' '}{case.get('name')}")


def main() -> None:
    suites: dict[str, list[ElementTree.Element]] = {}
    for path in sorted(Path(sys.argv[1]).glob("*.xml")):
        try:
            suites[path.stem] = list(ElementTree.parse(path).iter("testcase"))
        except ElementTree.ParseError as error:
            print(f"\n{path} cannot be read: {error}")
    for name, cases in suites.items():
        show(f"Slowest tests of {name}", sorted(cases, key=seconds, reverse=True)[:SLOWEST])
    for name, cases in suites.items():
        show(f"Failed tests of {name}", [case for case in cases if case.findall("failure") or case.findall("error")])


if __name__ == "__main__":
    main()
