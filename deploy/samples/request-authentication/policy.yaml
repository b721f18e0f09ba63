# Tokens from two issuers are verified, as if both RequestAuthentications were one. A request without a token is
# accepted; one with an invalid token is rejected.
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata:
  name: accounts
  namespace: foo
spec:
  selector:
    matchLabels:
      app: httpbin
  jwtRules:
  - issuer: https://accounts.example
    audiences: [shop]
    jwks: '{"keys":[{"use":"sig","kty":"EC","kid":"1","crv":"P-256","alg":"ES256","x":"I4uXYItuVwpKf5s3GnrwR1vrxhFZaQfy4fBPFcp4eyY","y":"d5c58VvUvYKP9ba3Rpln4VlqWCl7l-FgMDQz9hhpx80"}]}'
---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata:
  name: login
  namespace: foo
spec:
  jwtRules:
  - issuer: https://login.example
    fromHeaders:
    - name: x-login
    jwks: '{"keys":[{"use":"sig","kty":"EC","kid":"1","crv":"P-256","alg":"ES256","x":"Axu7Q0RL7pfrwRYV7oz7bb4svp8V8qmgFhCxvZ9bddo","y":"Zb662r6WEckCBgTgYNaoEbevcvW8htoLHndEBYO654k"}]}'
