"""The framing of messages between the supervisor and a process."""

import json
import socket
import threading
from typing import Any

from .._wire.json import encode

_decoder = json.JSONDecoder()


def decode(message: bytes) -> Any:
    """Skips the checks for an encoding and for white space, which are most of the cost of `json.loads` here."""
    return _decoder.raw_decode(message.decode())[0]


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
        self.send_all([message])

    def send_all(self, messages: list[tuple[object, ...]]) -> None:
        """Makes one write, because each has to win the GIL back from the tasks."""
        lines = b"\n".join(map(encode, messages)) + b"\n"
        try:
            with self._sending:
                self.socket.sendall(lines)
        except OSError:
            # The reader notices that the supervisor is gone.
            return

    def receive(self) -> Any:
        return decode(self._read(int.from_bytes(self._read(4))))

    def _read(self, size: int) -> bytes:
        """Normally makes one call, because each has to win the GIL back from the tasks."""
        data = b""
        while len(data) < size:
            if not (chunk := self.socket.recv(size - len(data), socket.MSG_WAITALL)):
                raise ConnectionError
            data += chunk
        return data
