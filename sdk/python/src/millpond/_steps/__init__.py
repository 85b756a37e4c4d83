"""Durable steps: running, storing and replaying them."""
