apiVersion: chancery.dev/v1
kind: PolicyTest
metadata: {name: linkerd}
files: [policy.yaml, web.yaml]
defaults: {to: emoji/web:8080}
assertions:
- name: Prometheus scrapes, by either of its names
  from: [viz/prometheus, prometheus.viz.serviceaccount.identity.linkerd.cluster.local]
  paths: /metrics
  want: allow
  labels: {srv_name: web-http, route_name: metrics, authz_name: scrape}
- {name: a route's policy opens only that route, from: viz/prometheus, paths: /api/list, want: deny}
- {name: a Server's policy opens every route, from: emoji/vote, paths: [/api, /metrics], want: allow, by: emoji/neighbors}
- {name: no identity, from: [plaintext, tls], paths: /api, want: deny, labels: {route_name: api}}
- {name: no route, from: emoji/vote, paths: /apis, want: deny, why: none matches}
- {name: a port without a Server, to: emoji/web:9090, from: plaintext, want: allow, labels: {srv_kind: default}}
- {name: Linkerd's proxy agrees, linkerd: true, from: viz/prometheus, paths: /metrics, want: allow, by: emoji/scrape}
