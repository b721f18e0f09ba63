"""Exchange JWT-SVIDs between two agents with py-spiffe and PyJWT.

Usage: jwt_workload.py SOCKET SOCKET

Until a line arrives on standard input, fetches tokens from each agent and validates them with the other. Prints
"key ID" for each new signing key, "failure ..." for each failure, and then "validated COUNT". The next line is a token
that must stop validating; "rejected" is printed once it has.
"""

import itertools
import json
import select
import sys
import time
from unittest import mock

import grpc  # type: ignore[import-untyped]
import jwt
from spiffe import JwtSource, JwtSvid, WorkloadApiClient
from spiffe._proto.workload_pb2 import JWTBundlesRequest
from spiffe._proto.workload_pb2_grpc import SpiffeWorkloadAPIStub
from spiffe.errors import PySpiffeError

AUDIENCE = "api"


class Workload:
    """The client of one agent, with a watch on its JWT bundles."""

    def __init__(self, socket: str) -> None:
        self.client = WorkloadApiClient("unix://" + socket, default_timeout=30)
        self.source = JwtSource(self.client, timeout_in_seconds=30)
        self.stub = SpiffeWorkloadAPIStub(grpc.insecure_channel("unix://" + socket))  # type: ignore[no-untyped-call]

    def validate_by_agent(self, svid: JwtSvid) -> JwtSvid:
        return self.client.validate_jwt_svid(svid.token, AUDIENCE)

    def validate_by_bundle(self, svid: JwtSvid) -> JwtSvid:
        bundle = self.source.get_bundle_for_trust_domain(svid.spiffe_id.trust_domain)
        if bundle is None:
            raise RuntimeError("the bundle of the caller's own trust domain is missing")
        return JwtSvid.parse_and_validate(svid.token, bundle, {AUDIENCE})

    def validate_by_jose(self, svid: JwtSvid) -> JwtSvid:
        """Give the agent's answer to PyJWT's key client, which knows nothing of SPIFFE."""
        stream = self.stub.FetchJWTBundles(JWTBundlesRequest(), metadata=[("workload.spiffe.io", "true")])
        (key_set,) = next(stream).bundles.values()
        stream.cancel()
        with mock.patch.object(jwt.PyJWKClient, "fetch_data", return_value=json.loads(key_set)):
            key = jwt.PyJWKClient("https://unused.invalid").get_signing_key_from_jwt(svid.token)
        jwt.decode(svid.token, key, audience=AUDIENCE)
        return svid


def exchange(first: Workload, second: Workload) -> int:
    """Return the number of validations."""
    keys: set[str] = set()
    validated = 0
    for n in itertools.count():
        if select.select([sys.stdin], [], [], 0.01)[0]:
            break
        sender, receiver = (first, second) if n % 2 else (second, first)
        for audiences in ({AUDIENCE}, {AUDIENCE, f"python-{n}"}):  # a cached token and a new one
            try:
                svid = sender.client.fetch_jwt_svid(audiences)
                for validate in (receiver.validate_by_agent, receiver.validate_by_bundle, receiver.validate_by_jose):
                    if validate(svid).spiffe_id != svid.spiffe_id:
                        print("failure wrong subject", flush=True)
                    validated += 1
            except (PySpiffeError, jwt.PyJWTError) as err:
                print("failure", repr(err), flush=True)
                continue
            key = jwt.get_unverified_header(svid.token)["kid"]
            if key not in keys:
                keys.add(key)
                print("key", key, flush=True)
    return validated


def await_rejection(workload: Workload, svid: JwtSvid) -> None:
    for validate in (workload.validate_by_agent, workload.validate_by_bundle):
        try:
            while True:
                validate(svid)
                time.sleep(0.01)
        except PySpiffeError as err:
            if time.time() >= svid.expiry or "key" not in str(err).lower():
                print("failure rejected for another reason:", repr(err), flush=True)


def main() -> None:
    first, second = (Workload(socket) for socket in sys.argv[1:])
    print("validated", exchange(first, second), flush=True)
    sys.stdin.readline()
    tainted = JwtSvid.parse_insecure(sys.stdin.readline().strip(), {AUDIENCE})
    for workload in (first, second):
        await_rejection(workload, tainted)
        workload.source.close()
    print("rejected", flush=True)


if __name__ == "__main__":
    main()
