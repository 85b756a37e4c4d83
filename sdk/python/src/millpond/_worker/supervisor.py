"""A worker from its start to its stop."""

import asyncio
import math
import signal
from typing import Any

from .._clock import now
from .._context import describe
from .._errors import MillpondError
from .._http.connection import is_outage
from .._operation import Operation, arun
from .._tasks.registry import Registry
from .._wire.names import check_name
from .fetcher import Fetcher
from .leases import Leases, lease_length
from .link import Link
from .pool import Pool
from .process import INTERRUPT_WAIT
from .reload import has_lost_reloader
from .schedules import CHECK_INTERVAL, Schedules
from .settings import Settings, StartError, logger
from .watcher import Source, Watcher

_CHECK_INTERVAL = 0.05
# How long a stop waits for the server to take back the jobs of interrupted tasks.
_STOP_MARGIN = 2.0
_QUEUES_MAX = 1000


class Supervisor:
    def __init__(self, registry: Registry, settings: Settings) -> None:
        self._queues = [check_name("--queues", name) for name in dict.fromkeys(settings.queues)] or registry.queues
        if registry.client.inline:
            raise StartError("the application has inline=True, so it runs its own tasks and needs no worker")
        if not registry.queues:
            raise StartError(
                f"{settings.target[0]} has no tasks: import their modules in its module, or call autodiscover"
            )
        if len(self._queues) > _QUEUES_MAX:
            raise StartError(
                f"the worker has {len(self._queues)} queues, limit {_QUEUES_MAX}: select some with --queues"
            )
        for name in sorted({*self._queues} - {*registry.queues, *registry.client.queue_options}):
            logger.warning("the application does not declare the queue %s; it has %s", name, ", ".join(registry.queues))
        self._registry = registry
        self._settings = settings
        self._link = Link(registry.client.connection)
        self._leases = Leases(self._link, self._wake)
        self._pool = Pool(settings, self._link, self._leases, self._wake)
        self._watcher = Watcher(self._link, self._leases, settings.processes * settings.concurrency, self._wake)
        self._fetcher = Fetcher(registry, self._link, self._leases, self._pool, self._watcher, self._wake)
        self._is_awake = False
        self._is_running = True
        self._interrupt_at: float | None = None
        self._give_up_at = math.inf
        self._drained_count = -1

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(self._on_crash)
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._stop)
        # Under nohup it stays ignored.
        if signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:
            loop.add_signal_handler(signal.SIGHUP, self._stop)
        self._link.spawn(self._start())
        try:
            while not self._has_stopped():
                if self._link.crash:
                    raise self._link.crash
                self._pool.check()
                self._leases.send_heartbeats()
                if self._settings.drain and self._interrupt_at is None:
                    self._stop_if_drained()
                if self._interrupt_at is None and has_lost_reloader():
                    self._stop()
                self._wake()
                await asyncio.sleep(_CHECK_INTERVAL)
        finally:
            self._is_running = False
            for process in self._pool.processes:
                process.kill()
            await self._link.close()
        for lease in self._leases.held.values():
            logger.warning(
                "the server has not confirmed the settlement of %s, so its lease may expire", describe(lease.job)
            )
        await self._watcher.leave()
        logger.info("stopped")

    async def _start(self) -> None:
        link = self._link
        schedules = Schedules(self._registry, self._queues, str(link.worker["id"]))
        # Single tries first, so that a server which is down is reported at once.
        await link.persist(lambda: link.get("/jobQueues?page_size=1"), at_start=True)
        self._fetcher.sources = await link.persist(lambda: arun(self._set_up(schedules)), at_start=True)
        slots = f"--processes {self._settings.processes} --concurrency {self._settings.concurrency}"
        logger.info("working %s with %s", ", ".join(self._queues), slots)
        await self._keep(schedules)

    def _set_up(self, schedules: Schedules) -> Operation[list[Source]]:
        """Brings the server's queues and schedules in line with what the application declares."""
        client = self._registry.client
        sources = []
        for name in dict.fromkeys([*client.queue_options, *self._queues]):
            queue = yield from client.ensure_queue(name, client.queue_options.get(name, {}))
            if name in self._queues:
                sources.append(Source(name, self._registry.fetch_options.get(name, {}), lease_length(queue["spec"])))
        yield from schedules.set_up(can_wait=not self._settings.drain)
        return sources

    async def _keep(self, schedules: Schedules) -> None:
        logged = ""
        while schedules.needs_checks:
            await asyncio.sleep(CHECK_INTERVAL)
            if self._interrupt_at is not None:
                return
            try:
                await arun(schedules.check())
            except MillpondError as error:
                if not is_outage(error) and str(error) != logged:
                    logger.error("%s", logged := str(error))

    def _wake(self) -> None:
        """Advances once this turn of the loop has read all messages, so that they share requests."""
        if not self._is_awake:
            self._is_awake = True
            asyncio.get_running_loop().call_soon(self._advance)

    def _advance(self) -> None:
        self._is_awake = False
        if self._is_running:
            self._fetcher.advance()

    def _on_crash(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if "handle" in context and "exception" in context:
            self._link.crash = context["exception"]
        else:
            loop.default_exception_handler(context)

    def _stop(self) -> None:
        if self._interrupt_at is not None:
            self._interrupt_at = now()
            return
        timeout = self._settings.shutdown_timeout
        self._interrupt_at = now() + timeout
        self._pool.stop()
        self._watcher.renew()
        if count := len(self._leases.held):
            logger.info(
                "stopping: waiting up to %g s for running tasks (%d); signal again to interrupt them", timeout, count
            )

    def _stop_if_drained(self) -> None:
        fetcher = self._fetcher
        if (
            not fetcher.sources
            or self._leases.held
            # Until then, the server holds back the jobs that take the place of a cancelled one.
            or self._leases.stopping
            or not self._watcher.is_acknowledged
            or not fetcher.is_idle
            or not self._pool.is_idle
            or any(each.is_ready for each in fetcher.sources)
        ):
            return
        if self._drained_count == fetcher.fetched_count:
            logger.info("no job can start now; any that wait for a time, a retry or a limit stay queued")
            return self._stop()
        # The last tasks may have enqueued jobs, or released those of a flow.
        self._drained_count = fetcher.fetched_count
        for source in fetcher.sources:
            source.is_ready = True

    def _has_stopped(self) -> bool:
        if self._interrupt_at is None:
            return False
        if now() >= self._interrupt_at and self._give_up_at == math.inf:
            self._give_up_at = now() + INTERRUPT_WAIT + _STOP_MARGIN
            for process in self._pool.processes:
                process.interrupt("the worker is stopping")
        is_busy = self._pool.processes or self._leases.held or self._leases.stopping or not self._fetcher.is_idle
        return now() >= self._give_up_at or (not is_busy and self._pool.is_idle)
