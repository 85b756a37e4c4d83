"""`python -m millpond`, with at least CLEANUP_SECONDS for an aborted task to end. The worker has no such option."""

import os
import sys
from unittest.mock import patch

from millpond.__main__ import main
from millpond._worker import process, supervisor

cleanup = float(os.environ["CLEANUP_SECONDS"])
interrupt_wait = max(process.INTERRUPT_WAIT, cleanup)
with (
    patch.object(process, "_CANCEL_WAIT", max(process._CANCEL_WAIT, cleanup)),
    patch.object(process.Process.interrupt, "__defaults__", (interrupt_wait,)),
    patch.object(supervisor, "INTERRUPT_WAIT", interrupt_wait),
):
    sys.exit(main())
