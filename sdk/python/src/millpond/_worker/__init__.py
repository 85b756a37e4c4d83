"""The worker. A supervisor makes every request and runs no task, so a task that holds the GIL keeps its heartbeat.

It exchanges JSON with each of its processes, which send lines and receive frames that start with their length:

| From | Message | Meaning |
| --- | --- | --- |
| process | `["ready"]` or `["refused", reason]` | The application is imported, or cannot run here. |
| supervisor | `["run", start_by, [[number, job], ...]]` | Run these, unless the monotonic time `start_by` has passed. |
| process | `["starting", number, retries_timeout]` | Sent before it reads the clock, so silence until `start_by` means no start. |
| process | `["progress" or "log", number, value]` | |
| process | `["ended", number, has_listeners, verb, fields, hold_queue]` | The slot is free, unless it has listeners. |
| supervisor | `["event", number, event or null]` | The settlement is stored, or will not be. |
| process | `["announced", number]` | The listeners have returned, and the slot is free. |
| supervisor | `["cancel", number, cause]` | The task should end. |
| process | `["stack", number, text]` | Where a `def` was when it timed out. |
| supervisor | `["raise", number]` | Raise an exception in the task. A process with one slot gets a signal instead. |
| process | `["retire"]` | It has exceeded its memory limit. |
"""
