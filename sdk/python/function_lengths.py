"""Fails if a function in a folder exceeds the limit of STYLE.md. Ruff can count only statements, and not lines."""

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

LINES_MAX = 70


def long_functions(path: Path) -> Iterator[str]:
    """Leaves out blank lines and comments, as Clippy and ESLint do."""
    source = path.read_text(encoding="utf-8")
    is_code = [line.strip()[:1] not in ("", "#") for line in source.split("\n")]
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            length = sum(is_code[node.lineno - 1 : node.end_lineno])
            if length > LINES_MAX:
                yield f"{path}:{node.lineno}: {node.name} has {length} lines, limit {LINES_MAX}"


if __name__ == "__main__":
    problems = [problem for path in sorted(Path(sys.argv[1]).rglob("*.py")) for problem in long_functions(path)]
    sys.exit("\n".join(problems) or None)
