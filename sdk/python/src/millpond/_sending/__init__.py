"""Sends jobs into a batch or in the application's transaction, and checks their keys."""
