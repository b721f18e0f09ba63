# Migrate between token issuers: add a rule for the new one, with its own location, and keep the old rule until its
# tokens are no longer sent. Meanwhile both are accepted, and a token is required.
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata:
  name: tokens
  namespace: foo
spec:
  selector:
    matchLabels:
      app: httpbin
  jwtRules:
  - issuer: https://accounts.example
    jwks: '{"keys":[{"use":"sig","kty":"EC","kid":"1","crv":"P-256","alg":"ES256","x":"I4uXYItuVwpKf5s3GnrwR1vrxhFZaQfy4fBPFcp4eyY","y":"d5c58VvUvYKP9ba3Rpln4VlqWCl7l-FgMDQz9hhpx80"}]}'
  - issuer: https://login.example
    fromHeaders:
    - name: x-login
      prefix: "Token "
    jwks: '{"keys":[{"use":"sig","kty":"EC","kid":"1","crv":"P-256","alg":"ES256","x":"Axu7Q0RL7pfrwRYV7oz7bb4svp8V8qmgFhCxvZ9bddo","y":"Zb662r6WEckCBgTgYNaoEbevcvW8htoLHndEBYO654k"}]}'
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: token-required
  namespace: foo
spec:
  selector:
    matchLabels:
      app: httpbin
  action: DENY
  rules:
  - from:
    - source:
        notRequestPrincipals: ["*"]
