"""nats_client.py PUBLISH_TO SUBSCRIBE_AT: sends 100 messages with the C client, and counts those that arrive."""

import sys
from ctypes import CDLL, byref, c_char_p, c_int64, c_void_p

nats = CDLL("libnats.so.3.4")
nats.natsStatus_GetText.restype = c_char_p


def check(status: int) -> None:
    if status != 0:
        sys.exit(nats.natsStatus_GetText(status).decode())


def connect(host: str) -> c_void_p:
    connection = c_void_p()
    check(nats.natsConnection_ConnectTo(byref(connection), f"nats://{host}:4222".encode()))
    return connection


subscriber = connect(sys.argv[2])
subscription = c_void_p()
check(nats.natsConnection_SubscribeSync(byref(subscription), subscriber, b"orders"))
check(nats.natsConnection_Flush(subscriber))

publisher = connect(sys.argv[1])
for number in range(100):
    check(nats.natsConnection_PublishString(publisher, b"orders", b"%d" % number))
nats.natsConnection_Close(publisher)

received = 0
while received < 100 and nats.natsSubscription_NextMsg(byref(c_void_p()), subscription, c_int64(5000)) == 0:
    received += 1
print(received)
