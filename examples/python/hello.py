"""Mutual TLS with the files of `chancery svid watch --write DIR`. See docs/identities/use-an-identity.md#java.

hello.py serve DIR HOST PORT CLIENT_ID...   greets these clients, and answers 403 to others
hello.py call DIR HOST PORT SERVER_ID...    calls such a server every second, until a call fails
Before a migration, list each peer's ID in both trust domains.
Set IGNORE_CRLS=1 if a peer's issuer has no CRL in crl.pem, as with SPIRE.
"""

import functools
import http.client
import http.server
import os
import ssl
import sys
import time
from typing import Any, cast


def context(directory: str, server: bool) -> ssl.SSLContext:
    """Return the context for a new connection. The link ..data leads to the newest complete set of files."""
    return load(os.path.realpath(f"{directory}/..data"), server)


@functools.lru_cache(maxsize=2)
def load(files: str, server: bool) -> ssl.SSLContext:
    # Always make a new context: an existing one cannot forget a root.
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False  # the caller checks the SPIFFE ID instead
    tls.verify_mode = ssl.CERT_REQUIRED
    tls.load_cert_chain(f"{files}/svid.pem", f"{files}/svid_key.pem")
    tls.load_verify_locations(f"{files}/bundle.pem")
    if os.path.getsize(f"{files}/crl.pem") > 0 and not os.environ.get("IGNORE_CRLS"):
        tls.load_verify_locations(f"{files}/crl.pem")
        tls.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF  # needs no CRL of the root
    return tls


def peer_id(connection: ssl.SSLSocket) -> str | None:
    """Return the SPIFFE ID of a verified peer, which is its certificate's only URI."""
    certificate = cast(dict[str, Any], connection.getpeercert())
    uris: list[str] = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "URI"]
    return uris[0] if len(uris) == 1 else None


def serve(directory: str, host: str, port: int, allowed: list[str]) -> None:
    class Handler(http.server.BaseHTTPRequestHandler):
        def setup(self) -> None:
            self.request.settimeout(10)
            self.request = context(directory, server=True).wrap_socket(self.request, server_side=True)
            super().setup()

        def finish(self) -> None:
            super().finish()
            self.request.close()

        def do_GET(self) -> None:
            caller = peer_id(self.request)
            if caller not in allowed:
                self.send_error(403)
                return
            body = f"Hello, {caller}\n".encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    context(directory, server=True)  # fails now if there are no files
    http.server.ThreadingHTTPServer((host, port), Handler).serve_forever()


def call(directory: str, host: str, port: int, expected: list[str]) -> str:
    connection = http.client.HTTPSConnection(host, port, timeout=30, context=context(directory, server=False))
    try:
        connection.connect()
        server = peer_id(cast(ssl.SSLSocket, connection.sock))
        if server not in expected:
            raise ConnectionError(f"unexpected server {server}")
        connection.request("GET", "/")
        response = connection.getresponse()
        if response.status != 200:
            raise ConnectionError(f"the server answered {response.status}")
        return response.read().decode()
    finally:
        connection.close()


def main() -> None:
    match sys.argv[1:]:
        case ["serve", directory, host, port, *allowed] if allowed:
            serve(directory, host, int(port), allowed)
        case ["call", directory, host, port, *expected] if expected:
            while True:
                print(call(directory, host, int(port), expected), end="", flush=True)
                time.sleep(1)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
