# An ALLOW policy without rules matches nothing. Since it is the only ALLOW policy, everything is denied.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: allow-nothing
  namespace: default
spec:
  action: ALLOW
  # no rules: it never matches
