# A workload's PeerAuthentication overrides the namespace's, which overrides the mesh's. Within one scope the oldest
# applies. An unset mode is inherited from the wider scope.
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: mesh
  namespace: istio-system
spec:
  mtls:
    mode: STRICT
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: older
  namespace: foo
  creationTimestamp: "2026-01-01T00:00:00Z"
spec:
  mtls:
    mode: PERMISSIVE
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: newer
  namespace: foo
  creationTimestamp: "2026-02-01T00:00:00Z"
spec:
  mtls:
    mode: STRICT
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: reviews
  namespace: foo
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
  name: httpbin
  namespace: foo
spec:
  selector:
    matchLabels:
      app: httpbin
  mtls:
    mode: UNSET
