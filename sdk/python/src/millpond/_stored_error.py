"""The output of a failed attempt. Everyone who can read jobs sees it, so it is stored without credentials."""

import re
import reprlib
import traceback

from ._json import valid_text

_SECRET = (
    "(?:authorization|cookie|passw(?:or)?d|passphrase|secret|token|signature|credentials?"
    r"|\b(?:auth|pass|pwd)|(?:api|access|private|secret)[-_]?key)"
)
# Each pattern keeps its first group. Repetitions are bounded or end the match, so that long texts take linear time.
_PATTERNS = [
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        r"(://[^\s:/@]{0,256}:)[^\s/]{1,1024}(?=@)",
        r"(\bBearer )[\w.~+/=-]{16,}",
        r"""((?:authorization|cookie|api-key|-token): )[^\r\n'"]+""",
        rf"""({_SECRET}(?:['"]?: ?|['"], | ?= ?)b?")[^"\n]+""",
        rf"""({_SECRET}(?:['"]?: ?|['"], | ?= ?)b?')[^'\n]+""",
        r"""(\bauth(?:['"]: ?|=)\()[^)\n]+""",
        rf"""({_SECRET}=)[^\s&'"]+""",
    )
]
# In characters, so that an error stays far below the limits of the server and of proxies.
_LENGTH_MAX = 16_000


def redact(text: str) -> str:
    for pattern in _PATTERNS:
        text = pattern.sub(r"\1[redacted]", text)
    return valid_text(text)


def stored_error(error: BaseException) -> dict[str, str]:
    kind = type(error)
    module = "millpond" if kind.__module__ == "millpond._errors" else kind.__module__
    frames = error.__traceback__
    while frames and frames.tb_frame.f_globals.get("__name__", "").startswith("millpond."):
        frames = frames.tb_next
    try:
        report = traceback.TracebackException(kind, error, frames)
        message, parts = str(report), list(report.format())
    except Exception:  # noqa: BLE001 - an exception's own attributes can raise anything
        message, parts = reprlib.repr(error.args), traceback.format_tb(frames)
    # Each part is cut first, so that a huge message does not displace the frames. The last frames matter most.
    stack = "".join(redact(part[:_LENGTH_MAX])[: _LENGTH_MAX // 4] for part in parts)
    return {
        "name": f"{module}.{kind.__qualname__}".removeprefix("builtins."),
        "message": redact(message[: 2 * _LENGTH_MAX])[:_LENGTH_MAX],
        "stack": stack[-_LENGTH_MAX:],
    }


def error_text(error: BaseException | str, size: int) -> str:
    """Describes an error in at most `size` bytes."""
    text = redact(error) if isinstance(error, str) else "{name}: {message}\n{stack}".format_map(stored_error(error))
    return text.strip().encode()[:size].decode(errors="ignore")
