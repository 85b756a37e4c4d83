"""Follows the Python part of the Vercel guide, with Vercel's SDK and uvicorn."""

import os
import re
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from support import BINARY, ROOT, WAIT, blocks, eventually, free_port, listens, request

from millpond_vercel import ReceivePushes

GUIDE = "docs/guides/deploy-a-vercel-app.md"
WORKER, WEB = blocks(GUIDE)
PUSH = {"ce-type": "com.vercel.queue.v2beta"}
FLAKY = """
@vercel.queue.subscribe(topic="emails-flaky", retry_after=1)
async def flaky(message: vercel.queue.Message[str]):
    if message.metadata.delivery_count == 1:
        raise ValueError("try again")
    print("length", message.payload.count("x"))
"""


@pytest.fixture(autouse=True)
def project(isolated, server, monkeypatch):
    for name in [name for name in os.environ if name.startswith("VERCEL")]:
        monkeypatch.delenv(name)
    # Vercel's SDK rejects an empty file of certificates.
    monkeypatch.delenv("SSL_CERT_FILE")
    monkeypatch.setenv("VERCEL_QUEUE_BASE_URL", server.url)
    monkeypatch.setenv("VERCEL_REGION", "iad1")
    monkeypatch.setenv("VERCEL_DEPLOYMENT_ID", "dpl_1")
    [manifest] = re.findall(r"```toml\n(.*?)```", (ROOT / GUIDE).read_text(), re.DOTALL)
    Path("pyproject.toml").write_text(manifest)
    Path("worker.py").write_text(WORKER + FLAKY)
    Path("web.py").write_text(WEB)
    Path("mounted.py").write_text(WEB.replace("add_middleware(ReceivePushes)", 'mount("/queues", ReceivePushes())'))
    Path("empty.py").write_text("from millpond_vercel import ReceivePushes\napp = ReceivePushes()")


@pytest.fixture
def cli(server):
    return lambda *words: subprocess.check_output([BINARY, *words, "--server", server.url], text=True, timeout=WAIT)


@pytest.fixture
def serve(spawn):
    """Starts uvicorn, and waits until it listens or exits."""

    def serve(module, secret):
        port = free_port()
        command = [sys.executable, "-u", "-m", "uvicorn", f"{module}:app", "--host", "127.0.0.1", "--port", str(port)]
        process = spawn(*command, **({} if secret is None else {"MILLPOND_SIGNING_SECRET": secret}))
        process.url = f"http://127.0.0.1:{port}"
        eventually(lambda: listens(port) or process.poll() is not None)
        return process

    return serve


def rejection(url, headers):
    with pytest.raises(urllib.error.HTTPError) as raised:
        urllib.request.urlopen(urllib.request.Request(url, b"{}", headers), timeout=WAIT)
    with raised.value as response:
        return f"{response.status} {response.read().decode()}"


@pytest.mark.parametrize(("module", "path"), [("worker", "/"), ("web", "/"), ("mounted", "/queues/")])
def test_only_signed_pushes_run_and_a_failed_one_is_retried(server, cli, serve, module, path):
    app = serve(module, cli("signing-secret", "show"))
    cli("deploy", ".", "--app", app.url, "--subscriber-path", path, "--python", sys.executable, "--yes")
    request(f"{server.url}/api/v3/topic/emails-welcome", "ada")
    # This is too large for a push's body, so the SDK fetches it with the push's token.
    request(f"{server.url}/api/v3/topic/emails-flaky", "x" * 300_000)
    eventually(lambda: app.output().count("204 No Content") >= 2)
    for line in ["welcome ada", "ValueError: try again", "length 300000"]:
        assert line in app.output()
    triggers = [trigger["name"].rpartition("/")[2] for trigger in request(f"{server.url}/v1/triggers")["triggers"]]
    assert any("ValueError: try again" in cli("trigger", "pushes", trigger) for trigger in triggers)

    assert rejection(app.url + path, PUSH).startswith("401")
    assert rejection(app.url + path, {}).startswith("404" if module == "web" else "400")
    if module != "worker":
        assert request(f"{app.url}/openapi.json")["info"]["title"] == "FastAPI"
    app.terminate()
    app.wait(WAIT)
    assert "Application shutdown complete" in app.output()


def test_the_app_does_not_start_if_it_would_reject_every_push(cli, serve):
    for module, secret, reason in [
        ("worker", None, "MILLPOND_SIGNING_SECRET is not set"),
        ("worker", "", "MILLPOND_SIGNING_SECRET is invalid"),
        ("empty", cli("signing-secret", "show"), "no subscriber is registered"),
    ]:
        app = serve(module, secret)
        assert app.returncode
        assert reason in app.output()


def test_the_middleware_rejects_pushes_without_the_secret(serve):
    assert re.match("500 .*MILLPOND_SIGNING_SECRET is not set", rejection(serve("web", None).url, PUSH))


def test_only_the_receiver_needs_the_sdk_of_vercel(spawn):
    source = "import sys; sys.modules['vercel'] = None; import millpond, millpond_vercel as asgi; "
    process = spawn(sys.executable, "-c", source + "asgi.VerifyPushes(print); asgi.ReceivePushes()")
    assert process.wait(WAIT) == 1
    assert process.output().endswith("pip install vercel-queue\n")


def test_a_module_name_is_not_an_app():
    with pytest.raises(TypeError, match="app must be an ASGI app, not 'worker'"):
        ReceivePushes("worker")
