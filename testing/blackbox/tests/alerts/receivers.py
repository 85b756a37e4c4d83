"""An SMTP server and a webhook that print what they receive, one JSON line each.

The first line has their ports. The SMTP port refuses connections until a line arrives on stdin, which is the
webhook's signing secret. Until then the webhook responds with 503. Both stop when stdin closes.
"""

import asyncio
import base64
import email
import email.policy
import hmac
import json
import socket
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from aiosmtpd.smtp import SMTP

keys = []


def report(**fields):
    sys.stdout.write(json.dumps(fields) + "\n")
    sys.stdout.flush()


class Mail:
    async def handle_DATA(self, server, session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        headers = {name.lower(): str(value) for name, value in mail.items()}
        report(to=envelope.rcpt_tos, headers=headers, body=mail.get_content())
        return "250 OK"


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        signed = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + body
        is_up = bool(keys)
        if is_up:
            expected = "v1," + base64.b64encode(hmac.digest(keys[0], signed, "sha256")).decode()
            report(webhook=json.loads(body), verified=self.headers["webhook-signature"] == expected)
        self.send_response(204 if is_up else 503)
        self.end_headers()

    def log_message(self, *arguments):
        pass


async def main():
    smtp = socket.socket()
    smtp.bind(("127.0.0.1", 0))
    webhook = HTTPServer(("127.0.0.1", 0), Webhook)
    threading.Thread(target=webhook.serve_forever, daemon=True).start()
    report(smtp=smtp.getsockname()[1], http=webhook.server_port)
    secret = await asyncio.to_thread(sys.stdin.readline)
    keys.append(base64.b64decode(secret.strip().removeprefix("whsec_")))
    await asyncio.get_running_loop().create_server(lambda: SMTP(Mail(), hostname="localhost"), sock=smtp)
    await asyncio.to_thread(sys.stdin.read)


asyncio.run(main())
