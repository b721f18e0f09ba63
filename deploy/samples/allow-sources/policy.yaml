# The service account default/curl and the namespace dev may GET from httpbin v1, with a valid token from one issuer.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
 name: httpbin
 namespace: foo
spec:
 selector:
   matchLabels:
     app: httpbin
     version: v1
 action: ALLOW
 rules:
 - from:
   - source:
       principals: ["cluster.local/ns/default/sa/curl"]
   - source:
       namespaces: ["dev"]
   to:
   - operation:
       methods: ["GET"]
   when:
   - key: request.auth.claims[iss]
     values: ["https://accounts.example"]
---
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
    jwks: '{"keys":[{"use":"sig","kty":"EC","kid":"1","crv":"P-256","alg":"ES256","x":"I4uXYItuVwpKf5s3GnrwR1vrxhFZaQfy4fBPFcp4eyY","y":"d5c58VvUvYKP9ba3Rpln4VlqWCl7l-FgMDQz9hhpx80"}]}'
