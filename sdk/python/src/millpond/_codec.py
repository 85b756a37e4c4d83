"""The stored form of an application's values.

A worker's supervisor never imports the application, so it has no codec and passes stored values on. Each value is
therefore converted where it leaves or reaches the application's code, exactly once, and not in `Connection`.
"""

import inspect
import json
from contextlib import AbstractContextManager, ExitStack, nullcontext, suppress
from typing import Any, Protocol

from ._errors import CodecError, MillpondError
from ._records import Job, Wire, read_job
from ._running import encoded_attempts
from ._warnings import warn_once
from ._wire.json import encode, valid_text

_ENCODED = "$encoded"


class Codec(Protocol):
    """Converts the JSON of each stored value, as for encryption. It is called from any thread, and on event loops.

    With a codec, the SDK's errors inside a task omit invalid values. `parent_outputs` and Django's `get_result` raise
    `CodecError` as `result` does.
    """

    def encode(self, text: str, /) -> str: ...

    def decode(self, encoded: str, /) -> str: ...


class Coder:
    """Applies a codec, if there is one. No method changes its argument."""

    def __init__(self, codec: Codec | None, *, keeps_undecodable: bool = False) -> None:
        self.has_codec = codec is not None
        self._codec = codec
        self._keeps_undecodable = keeps_undecodable
        self.lenient: Coder = self if keeps_undecodable else Coder(codec, keeps_undecodable=True)
        """Returns the stored form of a value that it cannot decode, so that one job does not fail a list."""

    def encode(self, subject: str, value: object) -> object:
        if self._codec is None or value is None:
            return value
        text = encode(value).decode()
        try:
            encoded = self._codec.encode(text)
        except Exception as error:  # noqa: BLE001 - its message is left out, because it can quote the value
            raise _failure(f"cannot encode {subject}: the codec raised {type(error).__name__}") from None
        if not isinstance(encoded, str) or valid_text(encoded) != encoded:
            raise _failure(f"cannot encode {subject}: the codec returned {type(encoded).__name__}, not valid text")
        return {_ENCODED: encoded}

    def encode_or_drop(self, subject: str, value: object, bytes_max: int) -> Wire:
        """Returns `data`, or `dropped` after a warning, because progress and chunks are not worth a failed job."""
        try:
            stored = self.encode(subject, value)
        except CodecError as error:
            warn_once(f"dropped {subject}: {error}")
            return {"dropped": 1}
        if self.has_codec and len(encode(stored)) > bytes_max:
            warn_once(f"dropped {subject}: it has over {bytes_max} bytes once encoded")
            return {"dropped": 1}
        return {"data": stored}

    def encode_fields(self, fields: Wire, *names: str) -> Wire:
        if not self.has_codec:
            return fields
        return fields | {name: self.encode(name, fields[name]) for name in names if name in fields}

    def encode_error(self, stored: Wire, attributes: Wire) -> Wire:
        """Adds an exception's attributes, which can hold the job's input. The server reads the rest of an error."""
        if not self.has_codec:
            return stored | attributes
        encoded = {}
        for name, value in attributes.items():
            with suppress(CodecError):
                encoded[name] = self.encode(name, value)
        return encoded | stored

    def encode_job(self, job: Wire) -> Wire:
        """Keeps the name of a task readable, because the server applies the task's declared options by it."""
        encoded = self.encode_fields(job, "data")
        if self.has_codec and _is_task_payload(job.get("data")):
            encoded["data"] = {"task": job["data"]["task"]} | encoded["data"]
        return encoded

    def encode_jobs(self, jobs: list[Wire]) -> list[Wire]:
        return list(map(self.encode_job, jobs)) if self.has_codec else jobs

    def decode(self, subject: str, stored: Any) -> Any:
        if not _is_envelope(stored):
            return stored
        try:
            value = self._parse(subject, stored[_ENCODED])
        except CodecError:
            if self._keeps_undecodable:
                return stored
            raise
        # The server replaces the name in the copy that it sends to a failure task.
        return value | {"task": stored["task"]} if "task" in stored and isinstance(value, dict) else value

    def decode_fields(self, fields: Wire, *names: str) -> Wire:
        for name in names:
            if _is_envelope(fields.get(name)):
                fields = fields | {name: self.decode(name, fields[name])}
            elif name in ("output", "error") and name in fields:
                fields = fields | {name: self.decode_error(fields[name])}
        return fields

    def decode_error(self, output: object) -> object:
        """Keeps the stored form of an attribute that it cannot decode, because the error matters more."""
        if _is_envelope(output):
            # TypeScript encodes all of a thrown value that has no message.
            return self.lenient.decode("output", output)
        if not self.has_codec or not isinstance(output, dict) or "message" not in output:
            return output
        decoded = {name: self.lenient.decode(name, value) for name, value in output.items()}
        # TypeScript also stores the attributes of an error's cause and members.
        if "cause" in decoded and not _is_envelope(output["cause"]):
            decoded["cause"] = self.decode_error(decoded["cause"])
        if isinstance(decoded.get("errors"), list):
            decoded["errors"] = list(map(self.decode_error, decoded["errors"]))
        return decoded

    def decode_job(self, job: Wire) -> Wire:
        job = self.decode_fields(job, "data", "output")
        if job.get("source"):
            job = job | {"source": self.decode_fields(job["source"], "output")}
        # The progress of an earlier attempt is no reason not to run.
        return self.lenient.decode_fields(job, "progress") if "progress" in job else job

    def decode_step(self, step: Wire) -> Wire:
        if step.get("kind") == "call" and step.get("result"):
            return self.decode_fields(step, "replay") | {"result": self.decode_fields(step["result"], "output")}
        return self.decode_fields(step, "result", "replay", "error")

    def read_job(self, job: Wire) -> Job:
        return read_job(self.decode_job(job))

    def hiding_values(self) -> AbstractContextManager[object]:
        """Surrounds an attempt. With a codec, the SDK's errors meanwhile omit values, in every thread."""
        if not self.has_codec:
            return nullcontext()
        stack = ExitStack()
        encoded_attempts.add(stack)
        stack.callback(encoded_attempts.discard, stack)
        return stack

    def check_search(self, body: Wire) -> None:
        """Refuses the filters that would silently miss encoded values."""
        data = body.get("data")
        if data is not None and not (isinstance(data, dict) and data.keys() == {"task"}):
            self.refuse("data", 'the server cannot search encoded payloads; filter by key, group or {"task": NAME}')
        if "text" in body:
            self.refuse("text", "the server cannot search encoded values; filter by key or group")

    def refuse(self, field: str, reason: str) -> None:
        """Raises if there is a codec."""
        if self.has_codec:
            raise MillpondError("invalid_field", f"{field} cannot be used with a codec: {reason}", field=field)

    def _parse(self, subject: str, encoded: str) -> object:
        if self._codec is None:
            raise _failure(f"cannot decode {subject}: it was stored with a codec, and this application has none")
        try:
            return json.loads(self._codec.decode(encoded))
        except Exception as error:
            raise _failure(f"cannot decode {subject} ({type(error).__name__}); check the codec and its keys") from error


PLAIN = Coder(None)


def coder_for(codec: Codec | None) -> Coder:
    if codec is None:
        return PLAIN
    methods = [getattr(codec, name, None) for name in ("encode", "decode")]
    if isinstance(codec, type) or not all(map(callable, methods)) or any(map(inspect.iscoroutinefunction, methods)):
        # The value is left out, because it can be a key.
        expected = "an instance with the methods encode and decode, which are not async"
        raise MillpondError("invalid_field", f"codec is a {type(codec).__name__}, expected {expected}", field="codec")
    return Coder(codec)


def _is_task_payload(data: object) -> bool:
    if not isinstance(data, dict) or not isinstance(data.get("task"), str):
        return False
    return isinstance(data.get("args"), list) or isinstance(data.get("kwargs"), dict)


def _is_envelope(value: object) -> bool:
    if not isinstance(value, dict) or not isinstance(value.get(_ENCODED), str):
        return False
    return len(value) == 1 or (len(value) == 2 and isinstance(value.get("task"), str))


def _failure(message: str) -> CodecError:
    return CodecError("codec_failed", message)
