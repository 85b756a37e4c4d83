"""The owners of schedules, and `overlap`."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from support import WAIT, eventually, extend_tasks, patch_worker

from millpond import Millpond, MillpondError
from millpond._declarations import Declarations
from millpond._operation import run
from millpond._worker.schedule_owner import ScheduleOwner
from millpond._worker.schedules import Schedules

YEARLY = "0 0 1 1 *"


class Fleet:
    """The schedule keepers of workers, and the server's list of those that are connected."""

    def __init__(self, app, proxy):
        self.connected = {}
        self._app = app
        self._url = proxy.url
        proxy.before = self._list_workers

    def _list_workers(self, path, _):
        workers = [
            {"id": id, "state": "connected", "queues": [{"queue": each, "active_count": 0} for each in queues]}
            for id, queues in self.connected.items()
        ]
        return path.endswith("/workers") and (200, json.dumps({"workers": workers}).encode())

    def start(self, id, *scheduled, service=None, drains=False, shared=()):
        """Each scheduled task has a queue of its name. A draining worker has exited when this returns."""
        release = Millpond(url=self._url)
        for name in scheduled:
            release.task(name=name, queue=name, schedule=YEARLY)(lambda: None)
        server = release._client.connection
        plan = release._registry.plan([*scheduled, *shared])
        owner = ScheduleOwner(id, plan["queues"], service, drains)
        schedules = Schedules(server, plan, Declarations(server, plan["declarations"]), owner)
        run(schedules.set_up(can_wait=not drains))
        if not drains:
            self.connected[id] = plan["queues"]
        return schedules

    def after_checks(self, *workers, count=4):
        for schedules in workers * count:
            run(schedules.check())
        return {each["key"]: each["annotations"] for each in self._app.schedules()}


@pytest.fixture
def fleet(app, proxy):
    return Fleet(app, proxy)


@pytest.mark.parametrize("service", [None, "reports"])
def test_a_worker_that_shares_a_queue_keeps_the_schedule_of_a_draining_one(fleet, service, caplog):
    fleet.start("cron", "report", service=service, drains=True, shared=["mail"])
    fleet.start("other drain", service="web", drains=True, shared=["mail"])
    web = fleet.start("web", shared=["mail"])
    own = {"service": service, "service-worker-id": "cron"}
    guessed = {"python-worker-queues": "report", "python-worker-id": "cron"}
    assert fleet.after_checks(web) == {"report": {"drains": "true"} | (own if service else guessed)}
    assert caplog.messages == []


def test_a_service_removes_a_renamed_tasks_schedule_once_its_setter_has_gone(fleet):
    fleet.start("other", "foreign", service="billing", shared=["mail"])
    fleet.start("old", "before", service="shop", shared=["mail"])
    new = fleet.start("new", "after", service="shop", shared=["mail"])
    fleet.start("drain", service="shop", drains=True, shared=["mail"])
    assert fleet.after_checks(new).keys() == {"foreign", "before", "after"}
    del fleet.connected["old"], fleet.connected["other"]
    assert "before" in fleet.after_checks(new, count=2)
    assert fleet.after_checks(new, count=1).keys() == {"foreign", "after"}
    fleet.connected.clear()
    fleet.start("drain", service="shop", drains=True, shared=["mail"])
    assert fleet.after_checks().keys() == {"foreign"}


def test_a_peer_takes_a_schedule_over_and_a_rollback_removes_it(fleet):
    old = fleet.start("old", service="shop", shared=["mail"])
    peer = fleet.start("peer", "added", service="shop")
    fleet.start("new", "added", service="shop")
    del fleet.connected["new"]
    restarted = fleet.start("restarted", service="shop", shared=["mail"])
    assert fleet.after_checks(old, restarted, peer)["added"]["service-worker-id"] == "peer"
    del fleet.connected["peer"]
    assert fleet.after_checks(old) == {}


def test_a_service_removes_nothing_without_the_list_of_workers(fleet, proxy):
    fleet.start("old", "before", service="shop")
    proxy.before = lambda path, _: path.endswith("/workers") and (404, b"{}")
    assert "before" in fleet.after_checks(fleet.start("new", service="shop", drains=True, shared=["mail"]))


def test_a_new_service_takes_over_or_removes_its_unnamed_schedules(fleet):
    fleet.start("old", "kept", "dropped")
    new = fleet.start("new", "kept", service="shop")
    assert "dropped" in fleet.after_checks(new)
    del fleet.connected["old"]
    assert fleet.after_checks(new) == {"kept": {"service": "shop", "service-worker-id": "new"}}


def test_a_worker_without_a_service_takes_its_schedule_back_from_a_departed_service(fleet):
    old = fleet.start("old", "report")
    fleet.start("canary", "report", service="shop")
    assert fleet.after_checks(old)["report"]["service-worker-id"] == "canary"
    del fleet.connected["canary"]
    assert fleet.after_checks(old) == {"report": {"python-worker-queues": "report", "python-worker-id": "old"}}


@pytest.mark.parametrize("service", [None, "billing"])
def test_an_orphan_is_named_once_unless_a_service_owns_it(app, fleet, service, caplog):
    fleet.start("old", "before", "worked", service=service)
    fleet.connected = {"consumer": ["worked"]}
    app.job_queue("manual").schedule(YEARLY, app.job_queue("manual").prepare())
    new = fleet.start("new", "after")
    assert len(fleet.after_checks(new, count=8)) == 4
    advised = [
        "millpond schedule remove before --key before" in each and "--service" in each for each in caplog.messages
    ]
    assert advised == ([] if service else [True])


def test_the_flag_names_the_service(tasks, worker):
    assert worker("--service", "shop", "--drain", SCHEDULE=YEARLY).wait(WAIT) == 0
    [schedule] = tasks.app.schedules()
    assert schedule["annotations"].keys() == {"service", "service-worker-id", "drains"}
    patch_worker("supervisor.CHECK_INTERVAL = 0.1")
    worker("--service", "shop")
    eventually(lambda: not tasks.app.schedules())
    for name in ("", "x" * 256):
        refused = worker("--service", name)
        assert refused.wait(WAIT) == 2 and "--service is" in refused.output() and "1 to 255" in refused.output()


def await_occurrences(app, queue):
    """Returns once the server has handled two more occurrences of a schedule that is due every second."""
    clock = app.job_queue("clock")
    after = datetime.now(UTC) + timedelta(seconds=1)
    clock.schedule(1, clock.prepare())
    eventually(lambda: len(clock.find_jobs(created_after=after)) >= 2)
    return queue.find_jobs()


def test_a_scheduled_workflow_does_not_overlap_itself_while_it_calls(tasks, worker):
    extend_tasks("""
        from millpond import current_workflow

        @app.workflow(queue="syncs", schedule={"expression": 1, "overlap": "skip"}, retry_limit=7)
        def sync():
            current_workflow().call("part", app.job_queue("parts").prepare())
    """)
    worker("--queues", "syncs")
    eventually(lambda: "parts" in [each.name for each in tasks.app.job_queues()])
    syncs, parts = map(tasks.app.job_queue, ["syncs", "parts"])
    [job] = await_occurrences(tasks.app, syncs)
    assert (job.retry_limit, job.raw["dedup_key"]) == (7, "schedule:tasks.sync")
    parts.complete(eventually(parts.fetch))
    eventually(lambda: len(syncs.find_jobs()) == 2)


@pytest.mark.parametrize("end", ["complete", "fail", "cancel_jobs", "delete_jobs"])
def test_every_end_of_a_run_frees_the_next_occurrence(app, end):
    queue = app.job_queue("q")
    queue.schedule(1, queue.prepare(retry_limit=0), key="k", overlap="skip")
    [first] = eventually(queue.fetch)
    assert first.raw["dedup_key"] == "schedule:k"
    assert getattr(queue, end)(first) == [first.id]
    [second] = eventually(queue.fetch)
    assert second.id != first.id
    pytest.raises(MillpondError, queue.schedule, 1, queue.prepare(dedup_key="x"), overlap="skip").match("dedup_key")


def test_a_manual_retry_never_runs_beside_a_newer_run(app):
    queue = app.job_queue("q")
    queue.schedule(1, queue.prepare(retry_limit=0), overlap="skip")
    [first] = eventually(queue.fetch)
    queue.fail(first)
    [second] = eventually(queue.fetch)
    pytest.raises(MillpondError, queue.retry_jobs, first.id).match(f"conflicts with job {second.id}")
    queue.pause_schedule()
    queue.complete(second)
    assert queue.retry_jobs(first.id) == [first.id]
    queue.resume_schedule()
    assert len(await_occurrences(app, queue)) == 2
