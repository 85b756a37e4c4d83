"""Finds tasks and runs their attempts, in a worker or inline."""
