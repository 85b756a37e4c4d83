"""Checks values and converts them to the form that the server stores. Nothing here does I/O."""
