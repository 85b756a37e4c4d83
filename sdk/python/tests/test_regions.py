import urllib.request

from support import WAIT, Proxy, Server, request


def test_a_client_and_a_worker_reach_a_region_through_another(tmp_path, load_tasks, worker):
    home = Server("--data-dir", tmp_path / "fra1", "--region", "fra1")
    near = Server("--data-dir", tmp_path / "iad1", "--region", "iad1", "--peer-region", f"fra1={home.url}")

    def restart_after_a_refusal(_path, response):
        if b"region_unavailable" in response and home.process.poll() is not None:
            home.start()

    with Proxy(near) as proxy:
        try:
            tasks = load_tasks(url=f"{proxy.url}/r/fra1")
            home.kill()
            proxy.after = restart_after_a_refusal
            handle = tasks.add.enqueue(1, 2)
            worker(STORE=f"{near.url}/r/fra1")
            assert handle.result(WAIT) == 3
            assert request(f"{near.url}/v1/jobQueues")["job_queues"] == []

            request(f"{home.url}/v1/queues?queue_id=large", {})
            payload = b"x" * 10**6
            headers = {"content-type": "image/png", "ce-specversion": "1.0", "ce-id": "1", "ce-source": "s"}
            send = urllib.request.Request(f"{near.url}/r/fra1/v1/queues/large:send", payload, headers)
            send.add_header("ce-type", "t")
            urllib.request.urlopen(send, timeout=WAIT).close()
            assert tasks.app.queue("large").lease()[0].data == payload
        finally:
            proxy.shutdown()
            near.kill()
            home.kill()
