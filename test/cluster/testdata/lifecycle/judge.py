"""Does the tasks serve, call and hold of judge/main.go with py-spiffe. The argument is the host to call."""

import os
import socket
import ssl
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, cast

from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509 import Certificate
from spiffe import X509Source

PORT = 8443
PATIENCE = 30
PAUSE = 1

source = X509Source()


def say(line: str) -> None:
    os.write(1, f"{line}\n".encode())  # print() would mix the threads' lines


def pem(certificates: Iterable[Certificate]) -> bytes:
    return b"".join(c.public_bytes(Encoding.PEM) for c in certificates)


def secure(connection: socket.socket, server_side: bool) -> ssl.SSLSocket:
    """Does the handshake with a new context, which has the source's current SVID and bundles."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server_side else ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    current = source.get_x509_context()
    for bundle in current.x509_bundle_set.bundles:
        context.load_verify_locations(cadata=pem(bundle.x509_authorities).decode())
    svid = current.default_svid
    with tempfile.NamedTemporaryFile(dir="/dev/shm", buffering=0) as file:
        file.write(svid.private_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
        file.write(pem(svid.cert_chain))
        context.load_cert_chain(file.name)
    peer = context.wrap_socket(connection, server_side=server_side)
    name = dict(cast(dict[str, Any], peer.getpeercert())["subjectAltName"])["URI"]
    if name not in Path("/accepted/ids").read_text().split():
        peer.close()
        raise OSError(f"unexpected peer {name}")
    return peer


def answer(connection: socket.socket) -> None:
    try:
        with secure(connection, server_side=True) as caller:
            stream = b"/stream" in caller.recv(1024)
            caller.sendall(b"HTTP/1.0 200 OK\r\n\r\nhello")
            while stream:
                time.sleep(PAUSE)
                caller.sendall(b".")
    except OSError as error:
        say(f"answering: {error}")


def call(server: ssl.SSLSocket) -> None:
    server.sendall(b"GET / HTTP/1.0\r\n\r\n")
    response = server.makefile("rb").read()
    if not response.endswith(b"hello"):
        raise OSError(f"unexpected response: {response!r}")
    say("ok call")


def hold(server: ssl.SSLSocket) -> None:
    server.sendall(b"GET /stream HTTP/1.0\r\n\r\n")
    while server.recv(1024):
        say("ok hold")
    raise OSError("the connection was cut")


def repeat(task: Callable[[ssl.SSLSocket], None]) -> None:
    while True:
        try:
            with secure(socket.create_connection((sys.argv[1], PORT), PATIENCE), server_side=False) as server:
                task(server)
        except OSError as error:
            say(f"failed {task.__name__}: {error!r}")
        time.sleep(PAUSE)


listener = socket.create_server(("", PORT))
threading.Thread(target=repeat, args=[call]).start()
threading.Thread(target=repeat, args=[hold]).start()
while True:
    threading.Thread(target=answer, args=[listener.accept()[0]]).start()
