# All workloads in the namespace foo require mTLS. Those in other namespaces also accept plaintext.
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: example-policy
  namespace: foo
spec:
  mtls:
    mode: STRICT
