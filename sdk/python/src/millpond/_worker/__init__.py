"""The worker. A supervisor makes every request and runs no task, so a task that holds the GIL keeps its heartbeat.

It exchanges JSON with each of its processes, which send lines and receive frames that start with their length:

| From | Message | Meaning |
| --- | --- | --- |
| process | `["ready"]` | The application is imported. |
| supervisor | `["run", start_by, [[number, job], ...]]` | Run these, unless the monotonic time `start_by` has passed. |
| process | `["starting", number]` | Sent before it reads the clock, so silence until `start_by` means no start. |
| process | `["progress" or "log", number, value]` | |
| process | `["ended", number, verb, fields, hold_queue]` | The slot is free. |
| supervisor | `["cancel", number, cause]` | The task should end. |
"""
