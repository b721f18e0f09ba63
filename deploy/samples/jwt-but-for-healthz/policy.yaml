# A valid token is required on every path except /healthz. The first policy excludes that path, which does not allow it;
# the second one allows it.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: disable-jwt-for-healthz
  namespace: default
spec:
  selector:
    matchLabels:
      app: products
  action: ALLOW
  rules:
  - to:
    - operation:
        notPaths: ["/healthz"]
    from:
    - source:
        requestPrincipals: ["*"]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: healthz
  namespace: default
spec:
  selector:
    matchLabels:
      app: products
  action: ALLOW
  rules:
  - to:
    - operation:
        paths: ["/healthz"]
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
