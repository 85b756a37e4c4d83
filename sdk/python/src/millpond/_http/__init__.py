"""Requests to a server, from sockets to retries."""
