# The workload reviews requires mTLS. Its neighbors also accept plaintext, which is the default.
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: example-peer-policy
  namespace: foo
spec:
  selector:
    matchLabels:
      app: reviews
  mtls:
    mode: STRICT
