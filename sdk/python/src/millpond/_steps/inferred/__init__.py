"""The guesses that released tasks need, which ../README.md lists."""
