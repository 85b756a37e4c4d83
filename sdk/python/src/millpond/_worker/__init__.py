"""The worker. A supervisor makes every request and runs no task, so a task that holds the GIL keeps its heartbeat.

It exchanges JSON with each of its processes, which send lines and receive frames that start with their length:

| From | Message | Meaning |
| --- | --- | --- |
| process | `["imported", application or null]` | The first process describes the application, which the supervisor never imports. |
| supervisor | `["start", concurrency]` | Run the lifespans. |
| process | `["ready"]` or `["refused", reason]` | It takes jobs, or cannot run the application. |
| supervisor | `["run", start_by, [[number, job], ...]]` | Run these, unless the monotonic time `start_by` has passed. |
| process | `["starting", number, retries_timeout, timeout]` | Sent before it reads the clock, so silence until `start_by` means no start. |
| process | `["progress", "log" or "chunk", number, value]` | |
| process | `["running_steps", number, [[name, occurrence, start], ...]]` | The steps that have run for a second. |
| process | `["ended", number, has_listeners, verb, fields, holds]` | The slot is free, unless it has listeners. |
| supervisor | `["event", number, event or null]` | The settlement is stored, or will not be. |
| process | `["announced", number]` | The listeners have returned, and the slot is free. |
| supervisor | `["cancel", number, cause]` | The task should end. |
| process | `["stack", number, text]` | Where a `def` was when it timed out. |
| process | `["held", number, text]` | Which failure of a workflow was waiting for which steps when it timed out. |
| supervisor | `["raise", number]` | Raise an exception in the task. A process with one slot gets a signal instead. |
| process | `["contained", number, bool]` | Whether a task that got its exception can do no more work. |
| process | `["retire"]` | It has exceeded its memory limit. |
| supervisor | `["stop"]` | Release jobs before their next step. |
| process | `["committing", number, completion or null, ticket]` | The task's transaction completes its job, or no longer does. |
| process | `["flush", number, ticket]` | The task waits for its chunks before it stores a step. |
| supervisor | `["noted", ticket]`, on the side channel | The job's progress, logs and chunks are stored. |
| supervisor | `["record", fields]`, on the side channel | A log record. The process responds with `["handled"]`. |
| process | `["finished"]` | Its channel and its lifespans have ended. It exits when the side channel ends. |
"""
