"""One attempt of a job, apart from its steps."""
