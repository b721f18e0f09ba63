# A rule with only an exclusion also matches peers without an identity. So ALLOW with notPrincipals admits plaintext
# unless the port is STRICT. `chancery policy check` warns about this.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: not-curl
  namespace: foo
spec:
  action: ALLOW
  rules:
  - from:
    - source:
        notPrincipals: ["cluster.local/ns/default/sa/curl"]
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
