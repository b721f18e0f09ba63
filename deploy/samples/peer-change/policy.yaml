# Adopt mTLS without an outage: DISABLE, then PERMISSIVE until every client uses mTLS, then STRICT. There is one
# workload at each stage. The mesh-wide mode is unset, which means PERMISSIVE. If two policies select a workload, the
# older applies.
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: default
  namespace: istio-system
spec:
  mtls:
    mode: UNSET
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: before
  namespace: foo
spec:
  selector:
    matchLabels:
      app: example-app
  mtls:
    mode: DISABLE
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: meanwhile
  namespace: foo
  creationTimestamp: "2026-01-01T00:00:00Z"
spec:
  selector:
    matchLabels:
      app: reviews
  mtls:
    mode: PERMISSIVE
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: too-early
  namespace: foo
  creationTimestamp: "2026-02-01T00:00:00Z"
spec:
  selector:
    matchLabels:
      app: reviews
  mtls:
    mode: STRICT
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: after
  namespace: foo
spec:
  selector:
    matchLabels:
      app: httpbin
  mtls:
    mode: STRICT
