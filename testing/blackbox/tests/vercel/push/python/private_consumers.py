"""Tests that the ASGI middleware lets only signed pushes reach real subscribers. signatures_test.py runs them."""

import base64
import http.client
import os
import time
import unittest
from contextlib import closing
from datetime import UTC, datetime, timedelta
from typing import Any

from harness import HERE, WITHIN_SECONDS, App, Millpond
from standardwebhooks import Webhook

MIDDLEWARE = HERE.resolve().parents[5] / "sdk/vercel-asgi"
OTHER_SECRET = "whsec_" + base64.b64encode(bytes(32)).decode()
BODY = '{"order":7}'
UNSIGNED = {
    "content-type": "application/json",
    "ce-type": "com.vercel.queue.v2beta",
    "ce-vqsqueuename": "payloads-1",
    "ce-vqsconsumergroup": "only_Dpayloads",
    "ce-vqsmessageid": "m1",
    "ce-vqsreceipthandle": "h1",
    "ce-vqscreatedat": "2026-01-01T00:00:00.000Z",
}


def signed(secret: str, body: str = BODY, age_seconds: int = 0) -> dict[str, str]:
    when = datetime.now(UTC) - timedelta(seconds=age_seconds)
    return UNSIGNED | {
        "webhook-id": "m1",
        "webhook-timestamp": str(int(when.timestamp())),
        "webhook-signature": Webhook(secret).sign("m1", when, body),
    }


def post(app: App, headers: dict[str, str], body: str = BODY, path: str = "/") -> tuple[int, str]:
    with closing(http.client.HTTPConnection(app.url.removeprefix("http://"), timeout=WITHIN_SECONDS)) as connection:
        connection.request("POST", path, body.encode(), headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def payloads(app: App, count: int) -> list[Any]:
    return [note["payload"] for note in app.notes.named("payload", count)]


class PrivateConsumers(unittest.TestCase):
    def setUp(self) -> None:
        self.millpond = Millpond()
        self.addCleanup(self.millpond.stop)
        self.secret = self.millpond.command("signing-secret", "show").strip()
        self.topics = 0

    def start(self, **variables: str) -> App:
        path = os.pathsep.join([str(HERE), str(MIDDLEWARE)])
        environment = self.millpond.client_environment(VERCEL="1", PYTHONPATH=path, **variables)
        app = App("subscribers", "shop", environment, receiver="private_receiver")
        self.addCleanup(app.end)
        self.addCleanup(lambda: self.assertNotIn("whsec_", app.said()))
        return app

    def push(self, app: App, payload: object) -> dict[str, Any]:
        """Has the server push a payload, and returns the counters once the push has ended."""
        self.topics += 1
        topic = f"payloads-{self.topics}"
        trigger = {"topic": topic, "group": "only_Dpayloads", "target": app.url, "retry_after": "1h"}
        self.millpond.call("POST", f"/v1/triggers?trigger_id={topic}", trigger)
        self.millpond.call("POST", f"/api/v3/topic/{topic}", payload)
        deadline = time.monotonic() + WITHIN_SECONDS
        while (pushes := self.millpond.call("GET", f"/v1/triggers/{topic}/pushes")["pushes"])["total"] == "0":
            self.assertLess(time.monotonic(), deadline, "timed out waiting for the push")
            time.sleep(0.02)
        return pushes | {"succeeded": int(pushes["succeeded"])}

    def test_inline_and_header_only_pushes_run(self) -> None:
        app = self.start(MILLPOND_SIGNING_SECRET=self.secret)
        self.assertEqual(self.push(app, "žluťoučký kůň 🐎")["succeeded"], 1)
        for size in (256 * 1024 - 2, 300 * 1024):
            self.assertEqual(self.push(app, "x" * size)["succeeded"], 1)
        self.assertEqual(payloads(app, 3), ["žluťoučký kůň 🐎", "x" * (256 * 1024 - 2), "x" * (300 * 1024)])

    def test_unsigned_forged_and_late_pushes_are_rejected(self) -> None:
        app = self.start(MILLPOND_SIGNING_SECRET=self.secret)
        late = signed(self.secret, age_seconds=301)
        cases = {
            "unsigned": UNSIGNED,
            "another secret": signed(OTHER_SECRET),
            "another body": signed(self.secret, '{"order":8}'),
            "another message": signed(self.secret) | {"ce-vqsmessageid": "m2"},
            "a second message": signed(self.secret) | {"CE-VQSMESSAGEID": "m2"},
            "late": late,
            "late with a new timestamp": late | {"webhook-timestamp": str(int(time.time()))},
            "from the future": signed(self.secret, age_seconds=-3600),
            "malformed timestamp": signed(self.secret) | {"webhook-timestamp": "9" * 5000},
            "malformed signature": signed(self.secret) | {"webhook-signature": "v1, é v1"},
            "repeated type": {"CE-TYPE": "other"} | UNSIGNED,
            "underscores": {name.replace("-", "_"): value for name, value in UNSIGNED.items()},
        }
        for name, headers in cases.items():
            with self.subTest(name):
                status, text = post(app, headers)
                self.assertEqual(status, 401)
                self.assertNotRegex(text, "whsec_|v1,")
        self.push(app, "first")
        self.assertEqual(payloads(app, 1), ["first"])

    def test_the_sdk_rejects_structured_callbacks(self) -> None:
        app = self.start(MILLPOND_SIGNING_SECRET=self.secret)
        data = '{"queueName": "payloads-1", "consumerGroup": "only_Dpayloads", "messageId": "m1"}'
        body = f'{{"type": "com.vercel.queue.v1beta", "source": "/topic", "id": "m1", "data": {data}}}'
        self.assertEqual(post(app, {"content-type": "application/cloudevents+json"}, body)[0], 400)

    def test_only_callbacks_are_verified_and_limited_in_size(self) -> None:
        app = self.start(MILLPOND_SIGNING_SECRET=self.secret)
        largest = "x" * (1024 * 1024)
        for headers in ({}, {"ce-type": "com.example.paid"}, {"webhook-signature": "v1,another-sender"}):
            self.assertEqual(post(app, headers, largest + "x", "/echo"), (200, largest + "x"))
        self.assertEqual(post(app, signed(self.secret, largest), largest, "/echo"), (200, largest))
        self.assertEqual(post(app, signed(self.secret, largest + "x"), largest + "x", "/echo")[0], 413)

    def test_an_unsigned_push_runs_without_the_secret(self) -> None:
        app = self.start()
        post(app, UNSIGNED)
        self.assertEqual(payloads(app, 1), [{"order": 7}])

    def test_an_empty_or_malformed_secret_rejects_every_push(self) -> None:
        for secret in ("", self.secret + "!"):
            error = self.push(self.start(MILLPOND_SIGNING_SECRET=secret), 1)["last_error"]
            self.assertRegex(error, "^HTTP 500.*MILLPOND_SIGNING_SECRET is invalid")
            self.assertNotIn("whsec_", error)

    def test_either_secret_works_during_a_rotation_and_only_the_new_one_after_it(self) -> None:
        current = self.millpond.command("signing-secret", "rotate", "--yes").strip()
        apps = [self.start(MILLPOND_SIGNING_SECRET=secrets) for secrets in (self.secret, f"{OTHER_SECRET}, {current}\n")]
        self.assertEqual([self.push(app, 1)["succeeded"] for app in apps], [1, 1])
        self.millpond.command("signing-secret", "rotate", "--yes")
        self.assertEqual([self.push(app, 2)["succeeded"] for app in apps], [0, 1])
