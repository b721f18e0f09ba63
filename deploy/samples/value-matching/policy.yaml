# Exact, prefix, suffix and presence matches, which most fields support, on a header and a host.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: values
  namespace: default
spec:
  selector:
    matchLabels:
      app: products
  action: ALLOW
  rules:
  - to:
    - operation:
        hosts: ["test.abc.*"]
  - to:
    - operation:
        hosts: ["*.abc.com"]
  - to:
    - operation:
        hosts: ["exact.example"]
  - when:
    - key: request.headers[x-present]
      values: ["*"]
