"""A job's stream: how a task writes chunks, and how viewers follow them."""
