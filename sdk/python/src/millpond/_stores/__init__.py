"""Where a job's steps and stream are kept: on the server, or in memory for inline jobs and unit tests."""
