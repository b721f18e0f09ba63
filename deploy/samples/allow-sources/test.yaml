apiVersion: chancery.dev/v1
kind: PolicyTest
metadata: {name: allow-sources}
files: [policy.yaml, ../workloads.yaml]
defaults: {to: foo/httpbin:8000, claims: {iss: "https://accounts.example", sub: ann}}
assertions:
- {name: both sources, from: [default/curl, dev/builder], want: allow, by: foo/httpbin, rule: 0}
- {name: another account of default, from: default/products, want: deny}
- {name: "the same account's name elsewhere", from: foo/curl, want: deny}
- {name: another method, from: [default/curl, dev/builder], methods: [POST, DELETE], want: deny}
- {name: no identity, from: plaintext, want: deny}
- {name: "another issuer's token", from: default/curl, claims: {iss: "https://elsewhere.example", sub: ann}, want: deny, by: foo/accounts}
- {name: version 2 has no policy, to: foo/httpbin-v2:8000, from: [default/products, plaintext], methods: [GET, POST], want: allow}
---
apiVersion: chancery.dev/v1
kind: PolicyTest
metadata: {name: allow-sources-without-token}
files: [policy.yaml, ../workloads.yaml]
assertions:
- {name: no token, to: foo/httpbin:8000, from: [default/curl, dev/builder, plaintext], want: deny}
- {name: "no request is seen of a connection, so that the rule never matches there", to: foo/httpbin:8000, protocol: tcp, from: [default/curl, dev/builder], want: deny}
- {name: nor by ztunnel, to: foo/httpbin:8000, protocol: ztunnel, from: [default/curl, dev/builder], want: deny}
