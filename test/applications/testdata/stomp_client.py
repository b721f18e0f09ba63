"""stomp_client.py HOST: sends 100 messages to a queue, and counts those that come back."""

import sys
from queue import Queue
from types import SimpleNamespace

import stomp  # type: ignore[import-not-found]

messages: Queue[object] = Queue()
connection = stomp.Connection10([(sys.argv[1], 61613)], timeout=20)  # later versions start with STOMP, not CONNECT
connection.set_listener("", SimpleNamespace(on_message=messages.put))
connection.connect("shop", "shop", wait=True)
connection.subscribe("/queue/letters")
for number in range(100):
    connection.send("/queue/letters", str(number))
print(len([messages.get(timeout=20) for _ in range(100)]))
connection.disconnect()
