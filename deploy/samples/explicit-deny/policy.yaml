# Denies one path unless the token has a claim, on top of an ALLOW policy.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: buyers-only
  namespace: default
spec:
  selector:
    matchLabels:
      app: products
  action: DENY
  rules:
  - to:
    - operation:
        paths: ["/orders/*"]
    when:
    - key: request.auth.claims[groups]
      notValues: ["buyers"]
---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata:
  name: accounts
  namespace: default
spec:
  selector:
    matchLabels:
      app: products
  jwtRules:
  - issuer: https://accounts.example
    jwks: '{"keys":[{"use":"sig","kty":"EC","kid":"1","crv":"P-256","alg":"ES256","x":"I4uXYItuVwpKf5s3GnrwR1vrxhFZaQfy4fBPFcp4eyY","y":"d5c58VvUvYKP9ba3Rpln4VlqWCl7l-FgMDQz9hhpx80"}]}'
