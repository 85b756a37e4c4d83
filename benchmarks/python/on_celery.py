"""An empty task on Celery. It is acked after it has run, and has no result backend."""

import os

from celery import Celery
from redis import Redis

app = Celery(broker=os.environ["STORE"], task_acks_late=True, task_ignore_result=True)
redis = Redis.from_url(os.environ["STORE"])


def empty() -> None:
    pass


enqueue = app.task(empty, shared=False).delay
set_up = redis.flushall
close = redis.close


def fill(count: int) -> None:
    for _ in range(count):
        enqueue()


def remaining() -> int:
    return int(sum(redis.pipeline().llen("celery").hlen("unacked").execute()))
