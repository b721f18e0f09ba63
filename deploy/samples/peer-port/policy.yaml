# Port 80 of example-app accepts plaintext; its other ports inherit the namespace's mode. Policies use the workload's
# ports: the Service's port 8000 forwards to port 80.
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: example-policy
  namespace: foo
spec:
  mtls:
    mode: STRICT
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: example-workload-policy
  namespace: foo
spec:
  selector:
    matchLabels:
      app: example-app
  portLevelMtls:
    80:
      mode: DISABLE
