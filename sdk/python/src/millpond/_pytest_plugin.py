"""The fixtures that pytest finds when this package is installed."""

from collections.abc import Iterator

import pytest

from .testing import TestServer


@pytest.fixture
def millpond_database() -> str | None:
    """Override this with the URL of a PostgreSQL test database, to test jobs that are enqueued in transactions."""
    return None


@pytest.fixture
def millpond_server(millpond_database: str | None) -> Iterator[TestServer]:
    """An empty server, which every Millpond in this process uses during the test."""
    with TestServer(millpond_database) as server:
        yield server
