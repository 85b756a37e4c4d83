"""A module of its own, because failed jobs store its name as part of the error's."""


class NotCommittedError(Exception):
    """A task has returned with its connection in a transaction. If that is a later one, the server refuses the failure."""
