"""The check of waiting jobs, which replays a sample of them with the workflows of this release."""
