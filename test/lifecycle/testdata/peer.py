"""The peer that ../doc.go describes, with py-spiffe's X.509 source and a fresh TLS context for each connection."""

import functools
import pathlib
import socket
import ssl
import sys
import tempfile
import threading
from collections.abc import Callable
from typing import Any, cast

from cryptography.hazmat.primitives.serialization import Encoding
from spiffe import X509Source


class Peer:
    def __init__(self, allowed: str) -> None:
        self.source = X509Source()
        self.allowed = pathlib.Path(allowed)

    def handshake(self, connection: socket.socket, server: bool) -> ssl.SSLSocket:
        current = self.source.get_x509_context()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        for bundle in current.x509_bundle_set.bundles:
            for root in bundle.x509_authorities:
                context.load_verify_locations(cadata=root.public_bytes(Encoding.DER))
        with tempfile.TemporaryDirectory() as directory:  # ssl loads a key only from a file
            current.default_svid.save(f"{directory}/chain", f"{directory}/key", Encoding.PEM)
            context.load_cert_chain(f"{directory}/chain", f"{directory}/key")

        tls = context.wrap_socket(connection, server_side=server)
        peer = dict(cast(dict[str, Any], tls.getpeercert())["subjectAltName"])["URI"]
        if peer not in self.allowed.read_text().split():
            tls.close()
            raise ConnectionError(f"unexpected ID {peer}")
        return tls

    def echo(self, caller: socket.socket) -> None:
        with self.handshake(caller, server=True) as tls:
            while copy_byte(tls, tls):
                pass

    def relay(self, host: str, port: int, caller: socket.socket) -> None:
        with self.handshake(socket.create_connection((host, port)), server=False) as tls:
            while copy_byte(caller, tls) and copy_byte(tls, caller):
                pass


def copy_byte(source: socket.socket, target: socket.socket) -> bool:
    data = source.recv(1)
    return bool(data) and target.send(data) == 1


def serve(port: int, handler: Callable[[socket.socket], None]) -> None:
    def handle(caller: socket.socket) -> None:
        with caller:
            try:
                handler(caller)
            except OSError as error:
                print(error, file=sys.stderr)

    listener = socket.create_server(("", port))
    while True:
        threading.Thread(target=handle, args=[listener.accept()[0]]).start()


def main() -> None:
    allowed, own_port, *routes = sys.argv[1:]
    peer = Peer(allowed)
    for route in routes:
        local_port, host, port = route.split(":")
        threading.Thread(target=serve, args=[int(local_port), functools.partial(peer.relay, host, int(port))]).start()
    serve(int(own_port), peer.echo)


if __name__ == "__main__":
    main()
