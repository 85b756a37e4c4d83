"""The rules of a workflow. They refuse what a task's rules guess."""
