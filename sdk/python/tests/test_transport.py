import asyncio
import socket
import subprocess
import sys
import threading

import pytest
from support import WAIT, Server

from millpond import Millpond, MillpondError
from millpond._http.connection import RETRY_INTERVAL, TRY_TIMEOUT, Connection, retry_pause
from millpond._operation import arun, run

BODY = b'{"workers":[1]}'


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n{\r\ne\r\n" + BODY[1:] + b"\r\n0\r\n\r\n", [1]),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 15\r\n\r\n" + BODY, [1]),
        (b"HTTP/1.0 200 OK\r\n\r\n" + BODY, [1]),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 16\r\n\r\n" + BODY, "connection_lost"),
        (b"-ERR unknown command\r\n", "connection_lost"),
        (b"HTTP/1.1 302 Found\r\nLocation: /login\r\nContent-Length: 0\r\n\r\n", "unexpected_response"),
    ],
)
def test_the_responses_of_proxies(response, expected):
    def serve():
        with listener.accept()[0] as stream:
            stream.recv(4096)
            stream.sendall(response)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve).start()
        app = Millpond(url=f"http://127.0.0.1:{listener.getsockname()[1]}")
        if expected == [1]:
            assert app.workers() == expected
        else:
            assert pytest.raises(MillpondError, app.job_queue("q").purge, ["failed"]).value.code == expected


def respond_once(call, response, retry=False):
    """Returns the error of a call that gets this response, and the request."""
    requests = []

    def serve():
        with listener.accept()[0] as stream:
            requests.append(stream.recv(4096))
            stream.sendall(response + b"\r\nContent-Length: 0\r\n\r\n")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve).start()
        connection = Connection(f"http://127.0.0.1:{listener.getsockname()[1]}", timeout=3600)
        return pytest.raises(MillpondError, call, connection.request("GET", "/x", retry=retry)).value, requests[0]


@pytest.mark.parametrize("call", [run, lambda operation: asyncio.run(arun(operation))])
def test_the_headers_of_proxies(call):
    error, request = respond_once(call, b"HTTP/1.1 308 Permanent Redirect\r\nLocation: /moved")
    assert ("redirected to '/moved'" in str(error), error.effect) == (True, "none")
    assert b"\r\nuser-agent: millpond-python/" in request.lower()

    def retry_after(value):
        return respond_once(call, b"HTTP/1.1 429 Too Many Requests\r\nRetry-After: " + value)[0].retry_after

    assert [retry_after(value) for value in (b"7", b"soon", b"Thu, 01 Jan 2015 00:00:00 GMT")] == [7, None, None]
    assert retry_after(b"Fri, 01 Jan 2100 00:00:00 GMT") > 86400
    # It exceeds the timeout, so the call does not wait.
    assert respond_once(call, b"HTTP/1.1 429 Too Many Requests\r\nRetry-After: 7200", retry=True)[0].status == 429


def test_a_worker_follows_only_a_proxys_retry_after_and_caps_it():
    def pause(code, asked):
        return retry_pause(MillpondError(code, "", status=429, retry_after=asked))

    assert [pause("unexpected_response", asked) for asked in (None, 2, 3600)] == [RETRY_INTERVAL, 2, TRY_TIMEOUT]
    assert pause("rate_limited", 2) == RETRY_INTERVAL


def test_any_call_is_retried_after_a_429_and_only_a_safe_one_after_a_522(app, proxy):
    app.job_queue("q").send()
    pages = [(429, b"<html>"), (429, b'{"code":"THROTTLED"}'), (522, b"<html>"), (522, b"<html>")]
    proxy.before = lambda *_: pages and pages.pop(0)
    proxied = Millpond(url=proxy.url)
    error = pytest.raises(MillpondError, proxied.job_queue("q").purge, ["failed"]).value
    assert (error.status, error.effect) == (522, "unknown")
    proxied.job_queue("q").send()
    assert (pages, app.job_queue("q").get().raw["status"]["total_count"]) == ([], 2)


def test_a_connection_that_the_server_closed_is_not_used(app, server):
    queue = app.job_queue("q")
    queue.send()
    server.kill()
    server.start()
    # It is not retried after a lost response.
    assert queue.purge(["created"]) == 1


def test_a_body_that_the_server_refuses_early(app):
    queue = app.job_queue("q")
    for send in (queue.send, lambda data: asyncio.run(queue.asend(data))):
        assert pytest.raises(MillpondError, send, "x" * 20_000_000).value.code == "payload_too_large"
        assert send("x" * 4_000_000).get().data == "x" * 4_000_000


def test_tls_checks_the_authority_and_the_name(request, spawn):
    options = (
        "req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    )
    subprocess.run(["openssl", *options.split()], check=True, capture_output=True)
    server = Server("--data-dir", "data", "--tls-cert", "cert", "--tls-key", "key")
    request.addfinalizer(server.kill)
    for call in ("app.workers() + app.workers()", "asyncio.run(app.aworkers())"):
        source = f"import asyncio, millpond; app = millpond.Millpond(request_timeout=3600); print({call})"
        for host, authority, expected in [
            ("127.0.0.1", "cert", "[]\n"),
            ("127.0.0.1", "none", "verify failed"),
            ("localhost", "cert", "mismatch"),
        ]:
            client = spawn(
                sys.executable, "-c", source, MILLPOND_URL=f"https://{host}:{server.port}", SSL_CERT_FILE=authority
            )
            client.wait(WAIT)
            assert expected in client.output()
