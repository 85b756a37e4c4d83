"""ASGI support for apps that use Vercel's `vercel-queue` with a Millpond server."""

from ._receive import ReceivePushes
from ._verify import App, Message, Receive, Scope, Send, VerifyPushes

__all__ = ["App", "Message", "Receive", "ReceivePushes", "Scope", "Send", "VerifyPushes"]
