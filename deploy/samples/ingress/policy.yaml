# Access control at an ingress gateway, by the direct peer's address and by the client's address behind proxies.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: ingress-direct
  namespace: istio-system
spec:
  selector:
    matchLabels:
      app: ingress
  action: DENY
  rules:
  - from:
    - source:
        notIpBlocks: ["10.0.0.0/8"]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: ingress-clients
  namespace: istio-system
spec:
  selector:
    matchLabels:
      app: ingress
  action: ALLOW
  rules:
  - from:
    - source:
        remoteIpBlocks: ["198.51.100.0/24", "2001:db8::/32"]
