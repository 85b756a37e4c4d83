"""Sends each line of stdin with Vercel's SDK, concurrently, and prints its outcome."""

import asyncio
import json
import sys

from vercel.queue import ALL_DEPLOYMENTS, QueueClient

CLIENTS = {region: QueueClient(region=region, deployment=ALL_DEPLOYMENTS) for region in sys.argv[1:]}


async def send(region: str, payload: dict[str, str], key: str | None) -> None:
    sending = CLIENTS[region].send("orders", payload, idempotency_key=key)
    [result] = await asyncio.gather(sending, return_exceptions=True)
    outcome = {"error": repr(result)} if isinstance(result, BaseException) else {"messageId": result}
    print(json.dumps(payload | outcome), flush=True)


async def main() -> None:
    async with asyncio.TaskGroup() as sends:
        while line := await asyncio.to_thread(sys.stdin.readline):
            sends.create_task(send(*json.loads(line)))


asyncio.run(main())
