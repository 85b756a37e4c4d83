"""Hooks into other libraries, which apply only if the application uses them."""
