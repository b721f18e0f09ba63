# Templates like those of tenant.yaml, for the kinds that only a cluster's admins can write.
apiVersion: kuma.io/v1alpha1
kind: ExternalService
mesh: default
spec:
  tags: {kuma.io/service: $name, kuma.io/protocol_: tcp}
  networking: {address: "192.0.2.1:80", tls_: {enabled: true}}
---
apiVersion: kuma.io/v1alpha1
kind: TrafficPermission
mesh: default
spec:
  sources: [{match: {kuma.io/service: $name}}]
  destinations: [{match: {kuma.io/service: rates, kuma.io/protocol_: http}}]
