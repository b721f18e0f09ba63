# A pod that a policy closes to all callers, but that has no proxy to enforce it.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: forgotten, namespace: default}
spec: {selector: {matchLabels: {app: forgotten}}}
---
apiVersion: v1
kind: Pod
metadata: {name: forgotten, namespace: default, labels: {app: forgotten}}
spec:
  containers: [{name: server, image: "images.test/judge:1", args: ["serve=http://:8080"]}]
