"""The output of a failed attempt. Everyone who can read jobs sees it, so it is stored without credentials."""

import inspect
import os
import re
import reprlib
import traceback
from typing import Any

from .._errors import TaskTimeout
from .json import valid_text

_SECRET = (
    "(?:authorization|cookie|passw(?:or)?d|passphrase|secret|token|signature|credentials?"
    r"|\b(?:auth|pass|pwd)|(?:api|access|private|secret)[-_]?key)"
)
_SECRET_NAME = rf"(?:{_SECRET}|cookies|secrets)$"
# Each pattern keeps its first group. Repetitions are bounded or end the match, so that long texts take linear time.
_PATTERNS = (
    r"(://[^\s:/@]{0,256}:)[^\s/]{1,1024}(?=@)",
    r"(\bBearer )[\w.~+/=-]{16,}",
    r"""((?:authorization|cookie|api-key|-token): )[^\r\n'"]+""",
    rf"""({_SECRET}(?:['"]?: ?|['"], | ?= ?)b?")[^"\n]+""",
    rf"""({_SECRET}(?:['"]?: ?|['"], | ?= ?)b?')[^'\n]+""",
    r"""(\bauth(?:['"]: ?|=)\()[^)\n]+""",
    rf"""({_SECRET}=)[^\s&'"]+""",
)
# In characters, so that an error stays far below the limits of the server and of proxies.
_LENGTH_MAX = 16_000
_CAUSE_LENGTH_MAX = 1_000
_CAUSES_KEPT = 3
# Room for the summary that the server puts first, which would otherwise displace the causes.
_SUMMARY_BYTES = 201
_CAUSE_BYTES_MAX = 300
_PACKAGE = re.escape(os.path.dirname(os.path.dirname(__file__)) + os.sep)
# The frames between a task and the function of its step. A group indents those of its members.
_STEP_FRAME = re.compile(rf'[ |]+File "{_PACKAGE}_(?:step|stores|attempt|context|operation)')


class Redactor:
    def __init__(self, kept_tokens: tuple[str, ...] = ()) -> None:
        """With `page` in `kept_tokens`, names that end in `page_token` or `pageToken` are not taken for credentials."""
        token = "token" + "".join(f"(?<!{kind}token)(?<!{kind}[-_]token)" for kind in kept_tokens)
        self._name = _SECRET_NAME.replace("token", token)
        self._patterns = [pattern.replace("token", token) for pattern in _PATTERNS]

    def redact(self, text: str) -> str:
        for pattern in self._patterns:
            text = re.sub(pattern, r"\1[redacted]", text, flags=re.IGNORECASE)
        return valid_text(text)

    def is_secret(self, name: str) -> bool:
        return bool(re.search(self._name, name.lstrip("_"), re.IGNORECASE))


redact = Redactor().redact


def message_of(error: BaseException, length: int = _LENGTH_MAX) -> str:
    try:
        message = str(error)
    except Exception:  # noqa: BLE001 - an exception's own attributes can raise anything
        message = reprlib.repr(error.args)
    return redact(message[: 2 * length])[:length]


def stored_error(error: BaseException) -> dict[str, Any]:
    frames = error.__traceback__
    while frames and frames.tb_frame.f_globals.get("__name__", "").startswith("millpond."):
        frames = frames.tb_next
    try:
        parts = list(traceback.TracebackException(type(error), error, frames).format())
    except Exception:  # noqa: BLE001 - an exception's own attributes can raise anything
        parts = traceback.format_tb(frames)
    stored = _heading(error, _LENGTH_MAX)
    innermost = stored
    stored["stack"] = stored_stack([part for part in parts if not _STEP_FRAME.match(part)])
    for cause in _causes(error)[-_CAUSES_KEPT:]:
        innermost["cause"] = _heading(cause, _CAUSE_LENGTH_MAX)
        innermost = innermost["cause"]
    return stored


def stored_stack(parts: list[str]) -> str:
    """Cuts each part first, so that a huge message does not displace the frames. The last frames matter most."""
    return "".join(redact(part[:_LENGTH_MAX])[: _LENGTH_MAX // 4] for part in parts)[-_LENGTH_MAX:]


def error_text(error: BaseException | str, size: int) -> str:
    """Describes an error in at most `size` bytes. Its stack is cut before its code and causes."""
    if isinstance(error, str):
        return _start(redact(error).strip(), size)
    stored = stored_error(error)
    cause = stored
    ending = _code_line(stored)
    while "cause" in cause:
        cause = cause["cause"]
        ending += _start("\nCaused by: {name}: {message}".format_map(cause), _CAUSE_BYTES_MAX) + _code_line(cause)
    body = "{name}: {message}\n{stack}".format_map(stored).strip()
    return _start(body, size - _SUMMARY_BYTES - len(ending.encode())) + ending


def _heading(error: BaseException, length: int) -> dict[str, Any]:
    kind = type(error)
    module = "millpond" if kind.__module__ == "millpond._errors" else kind.__module__
    heading: dict[str, Any] = {
        "name": "TaskTimeout" if kind is TaskTimeout else f"{module}.{kind.__qualname__}".removeprefix("builtins."),
        "message": message_of(error, length),
    }
    # A property is not called, because it may raise or warn.
    code = inspect.getattr_static(error, "code", None)
    if type(code) in (str, int) and re.fullmatch(r"[\w.-]{1,40}", str(code), re.ASCII):
        heading["code"] = code
    return heading


def _causes(error: BaseException) -> list[BaseException]:
    """Follows `raise ... from` and each group's first exception. An exception that was only being handled is no cause."""
    chain = {id(error): error}
    while True:
        cause = error.exceptions[0] if isinstance(error, BaseExceptionGroup) else error.__cause__
        if cause is None or id(cause) in chain:
            return list(chain.values())[1:]
        chain[id(cause)] = cause
        error = cause


def _code_line(stored: dict[str, Any]) -> str:
    return f"\nCode: {stored['code']}" if "code" in stored else ""


def _start(text: str, size: int) -> str:
    return text.encode()[:size].decode(errors="ignore")
