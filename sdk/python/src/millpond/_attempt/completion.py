"""What a task has passed to `complete()`."""

from dataclasses import dataclass

from .._codec import PLAIN
from .._errors import TerminalError
from .._records import Wire
from .._task_rules import TaskRules


@dataclass(slots=True)
class Completion:
    result: object
    fields: Wire
    """Its `output` in the stored form."""
    is_simulated: bool
    """Whether the server cannot see the transaction, as in inline mode. A return then counts as the commit."""
    connection: object = None
    """Kept until the attempt ends, because freeing it would roll back and hide a forgotten commit."""
    driver: object = None

    def ignores(self, returned: object, rules: TaskRules) -> bool:
        """Returns whether a commit loses the task's return value. Compares plain JSON, because a codec can be random."""
        if returned is None or returned is self.result:
            return False
        try:
            return rules.output(returned, PLAIN) != rules.output(self.result, PLAIN)
        except TerminalError:
            return True

    def free(self) -> None:
        self.connection = None
        self.driver = None
