# Migrate to another trust domain without changing policies: the old one stays as an alias, and a principal in either
# matches both.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: httpbin
  namespace: foo
spec:
  selector:
    matchLabels:
      app: httpbin
  action: ALLOW
  rules:
  - from:
    - source:
        principals: ["old.example/ns/default/sa/curl"]
    to:
    - operation:
        methods: ["GET"]
