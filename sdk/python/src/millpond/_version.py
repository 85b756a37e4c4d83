"""The package's version, which is also that of the binary that it runs."""

__version__ = "0.6.0"
