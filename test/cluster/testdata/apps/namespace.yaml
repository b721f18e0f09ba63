apiVersion: v1
kind: Namespace
metadata:
  name: apps
  labels: {chancery.dev/inject: enabled, pod-security.kubernetes.io/enforce: restricted}
---
apiVersion: v1
kind: LimitRange
metadata: {name: defaults, namespace: apps}
spec:
  limits: [{type: Container, default: {cpu: 200m, memory: 256Mi}, defaultRequest: {cpu: 10m, memory: 16Mi}}]
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: team, namespace: apps}
spec: {hard: {limits.cpu: 16, limits.memory: 32Gi}}
