# HTTP fields on a plain TCP workload. An ALLOW rule with such a field never matches. A DENY rule drops the field and so
# denies more: here, every connection from dev. `chancery policy check` warns about both.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: allow
  namespace: default
spec:
 selector:
   matchLabels:
     app: mongodb
 action: ALLOW
 rules:
 - to:
   - operation:
       methods: ["GET"]
 - from:
   - source:
       namespaces: ["default", "dev"]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: deny
  namespace: default
spec:
 selector:
   matchLabels:
     app: mongodb
 action: DENY
 rules:
 - from:
   - source:
       namespaces: ["dev"]
   to:
   - operation:
       paths: ["/admin"]
