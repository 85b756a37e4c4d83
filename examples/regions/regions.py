#!/usr/bin/env python3
"""Runs three regions on three PostgreSQL clusters behind HAProxy, and stops and starts their parts on request."""

import json
import os
import secrets
import shutil
import signal
import sys
import tempfile
import urllib.request
from pathlib import Path

from processes import Failure, Service, find, free_port, run

REGIONS = ("iad1", "fra1", "sin1")
ACTIONS = {"stop": Service.stop, "kill": Service.kill, "start": Service.start}
USAGE = f"Type {'|'.join(ACTIONS)} {'|'.join(REGIONS)} database|server. Ctrl-C stops everything and deletes the data."
EXIT_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
# PostgreSQL refuses to run as root.
DATABASE_USER = "nobody" if os.getuid() == 0 else None


def check_ready(address: str) -> None:
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    without_proxy.open(f"http://{address}/readyz", timeout=5).close()


class Regions:
    def __init__(self, directory: Path) -> None:
        self.millpond = find(os.environ.get("MILLPOND_BINARY", "millpond"), "add it to PATH, or set MILLPOND_BINARY")
        self.haproxy = find("haproxy", "install HAProxy")
        self.postgres = Path(find("initdb", "install PostgreSQL 14 or later, and add its programs to PATH")).parent
        self.directory = directory
        self.admin_key = secrets.token_hex(16)
        self.addresses = {name: f"127.0.0.1:{free_port()}" for name in (*REGIONS, "balancer")}
        self.services: dict[str, Service] = {}

    def start(self) -> None:
        for region in REGIONS:
            database_url = self.start_database(region)
            self.start_server(region, database_url)
            print(f"{region}  http://{self.addresses[region]}  {database_url}", flush=True)
        self.start_balancer()
        key = json.loads(self.cli("key", "create", "--scope", "events:publish,events:write,events:read", "--json"))
        self.cli("key", "copy", key["key_id"])
        print(f"\nexport QUEUE=http://{self.addresses['balancer']} APP_KEY={key['secret']} ADMIN_KEY={self.admin_key}")
        print(f"\nLogs are in {self.directory}\n{USAGE}", flush=True)

    def start_database(self, region: str) -> str:
        data, port = self.directory / region, str(free_port())
        url = f"postgres://postgres@127.0.0.1:{port}/postgres"
        data.mkdir()
        if DATABASE_USER:
            self.directory.chmod(0o711)
            shutil.chown(data, DATABASE_USER)
        options = ["--username=postgres", "--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync"]
        run(f"{self.postgres}/initdb", *options, str(data), user=DATABASE_USER)
        service = self.services[f"{region} database"] = Service(
            [f"{self.postgres}/postgres", "-D", str(data), "-h", "127.0.0.1", "-p", port, "-k", ""],
            log=self.directory / f"{region}-database.log",
            check=lambda: run(f"{self.postgres}/pg_isready", "--dbname", url),
            stop_signal=signal.SIGINT,
            kill_signal=signal.SIGQUIT,
            user=DATABASE_USER,
        )
        service.start()
        return url

    def start_server(self, region: str, database_url: str) -> None:
        peers = [peer for peer in REGIONS if peer != region]
        command = [self.millpond, "serve", "--listen", self.addresses[region], "--database-url", database_url]
        command += ["--region", region, "--defer-for", ",".join(peers)]
        # Peers bypass the balancer, whose backups are servers of other regions.
        command += [f"--peer-region={peer}=http://{self.addresses[peer]}" for peer in peers]
        service = self.services[f"{region} server"] = Service(
            command,
            log=self.directory / f"{region}-server.log",
            check=lambda: check_ready(self.addresses[region]),
            variables={"MILLPOND_ADMIN_KEY": self.admin_key, "MILLPOND_REGION_KEY": self.admin_key},
        )
        service.start()

    def start_balancer(self) -> None:
        service = self.services["balancer"] = Service(
            [self.haproxy, "-db", "-n", "256", "-f", str(Path(__file__).resolve().with_name("haproxy.cfg"))],
            log=self.directory / "balancer.log",
            check=lambda: check_ready(self.addresses["balancer"]),
            variables={name.upper(): address for name, address in self.addresses.items()},
        )
        service.start()

    def cli(self, *words: str) -> str:
        # The last server to start has never seen its peers down.
        url = f"http://{self.addresses[REGIONS[-1]]}"
        return run(self.millpond, *words, MILLPOND_URL=url, MILLPOND_API_KEY=self.admin_key)

    def execute(self, line: str) -> str:
        action, _, name = " ".join(line.split()).partition(" ")
        if action not in ACTIONS or name not in self.services:
            return f"Unknown command {line.strip()!r}. {USAGE}"
        try:
            ACTIONS[action](self.services[name])
        except Failure as failure:
            return str(failure)
        return "done"


def main() -> None:
    if sys.argv[1:]:
        raise Failure(f"regions.py takes no arguments, and reads commands once it has started.\n{USAGE}")
    for number in EXIT_SIGNALS:
        signal.signal(number, lambda *_: sys.exit())
    with tempfile.TemporaryDirectory(prefix="millpond-regions-") as directory:
        regions = Regions(Path(directory))
        try:
            regions.start()
            for line in sys.stdin:
                print(regions.execute(line), flush=True)
        finally:
            # A second Ctrl-C must not interrupt the cleanup.
            for number in EXIT_SIGNALS:
                signal.signal(number, signal.SIG_IGN)
            for service in reversed(regions.services.values()):
                service.kill()


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(str(failure))
