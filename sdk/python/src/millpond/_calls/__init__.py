"""Calls: a step that sends jobs, which are its children, and waits for their outcomes."""
