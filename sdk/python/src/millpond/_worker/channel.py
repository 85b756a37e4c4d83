"""The framing of messages between the supervisor and a process."""

import json
import socket
import threading
from contextlib import suppress
from typing import Any

from .._wire.json import encode


def frame(*message: object) -> bytes:
    """Returns a message of the supervisor."""
    content = encode(message)
    return len(content).to_bytes(4) + content


class Lines:
    """Splits the stream from a process into messages."""

    def __init__(self) -> None:
        self._partial: list[bytes] = []

    def feed(self, chunk: bytes) -> list[bytes]:
        """Returns the lines that this chunk completes."""
        *lines, rest = chunk.split(b"\n")
        if lines:
            lines[0] = b"".join([*self._partial, lines[0]])
            self._partial.clear()
        self._partial.append(rest)
        return lines


class Channel:
    """The process's end. Any thread can send."""

    def __init__(self, descriptor: int) -> None:
        self.socket = socket.socket(fileno=descriptor)
        self._sending = threading.Lock()

    def send(self, *message: object) -> None:
        line = encode(message) + b"\n"
        # The reader notices that the supervisor is gone.
        with self._sending, suppress(OSError):
            self.socket.sendall(line)

    def receive(self) -> Any:
        return json.loads(self._read(int.from_bytes(self._read(4))))

    def _read(self, size: int) -> bytes:
        """Normally makes one call, because each has to win the GIL back from the tasks."""
        data = b""
        while len(data) < size:
            if not (chunk := self.socket.recv(size - len(data), socket.MSG_WAITALL)):
                raise ConnectionError
            data += chunk
        return data
