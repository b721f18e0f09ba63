# Without a policy, everything is allowed, with or without an identity. (The one below applies to another workload.)
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: reviews-only
  namespace: foo
spec:
  selector:
    matchLabels:
      app: reviews
  action: DENY
  rules:
  - {}
