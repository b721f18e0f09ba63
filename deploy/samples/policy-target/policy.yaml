# A policy in the root namespace applies to all namespaces, and any other to its own. A selector narrows that to
# workloads with the labels.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: mesh-no-trace
  namespace: istio-system
spec:
  action: DENY
  rules:
  - to:
    - operation:
        methods: ["TRACE"]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: httpbin-everywhere
  namespace: istio-system
spec:
  selector:
    matchLabels:
      app: httpbin
  action: DENY
  rules:
  - to:
    - operation:
        methods: ["DELETE"]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: default-no-patch
  namespace: default
spec:
  action: DENY
  rules:
  - to:
    - operation:
        methods: ["PATCH"]
