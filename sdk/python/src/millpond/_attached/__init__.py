"""A server that runs as a child of whichever process needs it first. The TypeScript SDK finds the same one."""

from .server import AttachedServer
from .stores import TemporaryStore, on_database, on_directory

__all__ = ["AttachedServer", "TemporaryStore", "on_database", "on_directory"]
