"""zookeeper_client.py increment|hold HOSTS: increments a counter, or opens 40 sessions and keeps them."""

import logging
import signal
import sys
import time

from kazoo.client import KazooClient  # type: ignore[import-not-found]


def increment(hosts: str) -> None:
    client = KazooClient(hosts)
    client.start(timeout=40)
    counter = client.Counter("/orders")
    counter += 1
    print(counter.value)
    client.stop()


def hold(hosts: str) -> None:
    logging.disable()
    started = [KazooClient(hosts).start_async() for _ in range(40)]
    deadline = time.monotonic() + 10
    connected = [event.wait(max(0, deadline - time.monotonic())) for event in started]
    print("all" if all(connected) else "some" if any(connected) else "no", "sessions")
    signal.pause()


{"increment": increment, "hold": hold}[sys.argv[1]](sys.argv[2])
