# Two permissions for one external service, in Kuma's universal format (docs/integrations/kuma.md). They are equally
# specific, so only the newer one applies: web reaches httpbin, and backend does not.
type: ExternalService
mesh: default
name: httpbin
tags:
  kuma.io/service: httpbin
  kuma.io/protocol: http
networking:
  address: httpbin.org:80
---
type: Dataplane
mesh: default
name: web
networking:
  inbound:
  - tags: {kuma.io/service: web}
---
type: Dataplane
mesh: default
name: backend
networking:
  inbound:
  - tags: {kuma.io/service: backend}
---
type: TrafficPermission
mesh: default
name: backend-to-httpbin
creationTime: 2026-01-01T00:00:00Z
sources:
- match: {kuma.io/service: backend}
destinations:
- match: {kuma.io/service: httpbin}
---
type: TrafficPermission
mesh: default
name: web-to-httpbin
creationTime: 2026-02-01T00:00:00Z
sources:
- match: {kuma.io/service: web}
destinations:
- match: {kuma.io/service: httpbin}
