"""Vercel's Python client against a server that requires access keys and serves TLS from a private CA."""

import asyncio
import json
import os
import secrets
import subprocess
import sys
import tempfile
import unittest
import urllib.error
import urllib.request
import uuid
from pathlib import Path
from unittest import mock

import vercel.queue as vqs
import vercel.queue.sync as vqs_sync
from harness import BINARY, ENVIRONMENT, WITHIN_SECONDS, App, new_store

GROUP = "workers"
DEPLOYMENT = "dpl_1"
WORKER = "events:publish,events:write"


def create_certificate(directory, name, extensions, signer=()):
    """Returns the paths of a new certificate and its key."""
    certificate, key = directory / f"{name}.pem", directory / f"{name}.key"
    command = ["openssl", "req", "-x509", "-config", os.devnull, "-subj", f"/CN={name}", "-days", "2"]
    command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    command += ["-keyout", key, "-out", certificate, *signer]
    # Python 3.13 verifies strictly, which requires the key identifiers.
    for extension in ["subjectKeyIdentifier=hash", "authorityKeyIdentifier=keyid", *extensions]:
        command += ["-addext", extension]
    subprocess.run(command, check=True, capture_output=True)
    return certificate, key


def setUpModule():
    # One CA for all tests, because the client shares one connection pool, and its trust store, per process.
    directory = Path(unittest.enterModuleContext(tempfile.TemporaryDirectory(prefix="millpond-tls-")))
    extensions = ["basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign"]
    ca, ca_key = create_certificate(directory, "ca", extensions)
    extensions = ["subjectAltName=IP:127.0.0.1", "extendedKeyUsage=serverAuth"]
    SecureCase.ca = ca
    SecureCase.tls_cert, SecureCase.tls_key = create_certificate(
        directory, "server", extensions, ["-CA", ca, "-CAkey", ca_key]
    )
    unittest.enterModuleContext(mock.patch.dict(os.environ, SSL_CERT_FILE=str(ca)))


def new_topic():
    return f"t-{uuid.uuid4()}"


def poll(client, topic):
    """Polls once, acknowledges the messages and returns their payloads."""
    payloads = []
    for delivery in client.poll(topic, GROUP):
        with delivery as message:
            payloads.append(message.payload)
    return payloads


class SecureCase(unittest.TestCase):
    """Starts one server for each test class. `key` can send and consume."""

    @classmethod
    def setUpClass(cls):
        cls.admin_key = secrets.token_hex(32)
        command = [BINARY, "serve", "--listen", "127.0.0.1:0", "--log", "warn,millpond_audit=off", *new_store()]
        command += ["--tls-cert", cls.tls_cert, "--tls-key", cls.tls_key]
        environment = ENVIRONMENT | {"MILLPOND_ADMIN_KEY": cls.admin_key}
        server = subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True)
        cls.enterClassContext(server)
        cls.addClassCleanup(server.kill)
        line = server.stdout.readline()
        assert line.startswith("listening on https://"), line
        cls.url = line.split()[-1]
        cls.key = cls.create_key(WORKER)["secret"]

    @classmethod
    def command(cls, key, *arguments):
        """Runs the CLI with a key and returns its stdout."""
        command = [BINARY, *arguments, "--server", cls.url, "--ca-file", cls.ca]
        environment = ENVIRONMENT | {"MILLPOND_API_KEY": key}
        done = subprocess.run(
            command, env=environment, capture_output=True, text=True, timeout=WITHIN_SECONDS, check=False
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    @classmethod
    def create_key(cls, scopes):
        return json.loads(cls.command(cls.admin_key, "key", "create", "--scope", scopes, "--json"))

    def client(self, key, module=vqs_sync, deployment=vqs.ALL_DEPLOYMENTS):
        return module.QueueClient(
            token=key, region="iad1", base_url=self.url, deployment=deployment, timeout=WITHIN_SECONDS
        )

    def post(self, path, headers):
        """Returns the status of a POST without a body."""
        request = urllib.request.Request(self.url + path, b"", headers)
        try:
            with urllib.request.urlopen(request, timeout=WITHIN_SECONDS) as response:
                return response.status
        except urllib.error.HTTPError as error:
            with error:
                return error.status

    def assert_acknowledged(self, topic, group, message_id):
        headers = {"authorization": f"Bearer {self.key}", "accept": "application/x-ndjson"}
        self.assertEqual(self.post(f"/api/v3/topic/{topic}/consumer/{group}/id/{message_id}", headers), 410)


class Polling(SecureCase):
    def assert_round_trip(self, client):
        topic = new_topic()
        sent = client.send(topic, {"order": 7})
        self.assertEqual(poll(client, topic), [{"order": 7}])
        self.assert_acknowledged(topic, GROUP, sent)

    def assert_unauthorized(self, client):
        with self.assertRaises(vqs.UnauthorizedError):
            client.send(new_topic(), {})
        with self.assertRaises(vqs.UnauthorizedError):
            poll(client, new_topic())

    def test_a_key_sends_polls_and_acknowledges(self):
        self.assert_round_trip(self.client(self.key))

    def test_the_async_client_sends_polls_and_acknowledges(self):
        topic, payloads = new_topic(), []

        async def round_trip():
            client = self.client(self.key, vqs)
            sent = await client.send(topic, {"order": 7})
            async for delivery in client.poll(topic, GROUP):
                async with delivery as message:
                    payloads.append(message.payload)
            return sent

        self.assert_acknowledged(topic, GROUP, asyncio.run(round_trip()))
        self.assertEqual(payloads, [{"order": 7}])

    def test_the_client_finds_the_key_in_vercel_queue_token(self):
        with mock.patch.dict(os.environ, VERCEL_QUEUE_TOKEN=self.key):
            self.assert_round_trip(self.client(None))

    def test_an_unknown_key_is_unauthorized(self):
        self.assert_unauthorized(self.client(f"{self.key}x"))

    def test_a_missing_key_is_unauthorized(self):
        # The client refuses to send without a token, so apps for an open server use this placeholder.
        self.assert_unauthorized(self.client("vc-dev-token"))
        self.assertEqual(self.post("/api/v3/topic/orders", {}), 401)

    def test_a_revoked_key_is_unauthorized(self):
        key = self.create_key(WORKER)
        client = self.client(key["secret"])
        self.assert_round_trip(client)
        self.command(self.admin_key, "key", "revoke", key["key_id"])
        self.assert_unauthorized(client)

    def test_sending_and_polling_need_their_scopes(self):
        producer = self.client(self.create_key("events:publish")["secret"])
        consumer = self.client(self.create_key("events:write")["secret"])
        topic = new_topic()
        with self.assertRaises(vqs.ForbiddenError):
            consumer.send(topic, {"accepted": False})
        producer.send(topic, {"accepted": True})
        with self.assertRaises(vqs.ForbiddenError):
            poll(producer, topic)
        self.assertEqual(poll(consumer, topic), [{"accepted": True}])
        self.assertEqual(poll(consumer, topic), [])


class PushesWithAKey(SecureCase):
    """Subscribers behind Vercel's receiver, deployed with a key. They call the server over TLS."""

    @classmethod
    def credentials(cls):
        return {"VERCEL_QUEUE_TOKEN": cls.key}

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        environment = {
            "SSL_CERT_FILE": str(cls.ca),
            "VERCEL_DEPLOYMENT_ID": DEPLOYMENT,
            "VERCEL_QUEUE_BASE_URL": cls.url,
            "VERCEL_REGION": "iad1",
            "VERCEL_TELEMETRY_DISABLED": "1",
        }
        cls.app = App("subscribers", "shop", environment | cls.credentials())
        cls.addClassCleanup(cls.app.end)
        flags = ["--app", cls.app.url, "--deployment", DEPLOYMENT, "--python", sys.executable, "--yes"]
        cls.command(cls.create_key(f"{WORKER},events:read")["secret"], "deploy", cls.app.project, *flags)

    def send(self, topic, payload):
        return self.client(self.key, deployment=DEPLOYMENT).send(topic, payload)

    def statuses(self, message_id, count):
        """Waits for `count` pushes of a message and returns the statuses of the app's responses."""

        def found(notes):
            replies = [note for note in notes if note["note"] == "reply"]
            own = [reply["status"] for reply in replies if reply["headers"]["ce-vqsmessageid"] == message_id]
            return len(own) >= count and own

        return self.app.notes.until(found)

    def test_a_push_is_handled_and_acknowledged(self):
        sent = self.send("orders", {"order": 7})
        self.assertEqual(self.statuses(sent, 1), [204], self.app.said())
        self.assertEqual([note["payload"] for note in self.app.notes.seen if note.get("id") == sent], [{"order": 7}])
        self.assert_acknowledged("orders", "shop_Dorder", sent)

    def test_a_payload_that_is_too_large_to_push_inline_is_fetched(self):
        payload = b"0123456789abcdef" * 20 * 1024
        sent = self.send("large", payload)
        self.assertEqual(self.statuses(sent, 1), [204], self.app.said())
        [note] = self.app.notes.named("large", 1)
        self.assertEqual((note["length"], note["same"]), (len(payload), True))
        self.assert_acknowledged("large", "shop_Dlarge", sent)

    def test_a_subscriber_reschedules_a_message(self):
        # The trigger's own retry delay is an hour, so the second push proves that the reschedule was accepted.
        sent = self.send("later", {})
        self.assertEqual(self.statuses(sent, 2), [204, 204], self.app.said())
        self.assert_acknowledged("later", "shop_Dlater", sent)

    def test_subscribers_send_messages(self):
        # The subscriber waits until eight messages are in flight, then each call sends to `orders`.
        for number in range(8):
            self.send("crowd", {"number": number})

        def forwarded(notes):
            payloads = [note["payload"] for note in notes if note["note"] == "order"]
            numbers = [payload["after"] for payload in payloads if "after" in payload]
            return len(numbers) >= 8 and sorted(numbers)

        self.assertEqual(self.app.notes.until(forwarded), list(range(8)))


class PushesWithoutAKey(PushesWithAKey):
    """The same app without a key of its own: it uses the tokens that accompany the pushes."""

    @classmethod
    def credentials(cls):
        return {}


if __name__ == "__main__":
    unittest.main()
