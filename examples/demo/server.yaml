trustDomain: cluster.local
listen: 127.0.0.1:$SERVER
metrics: 127.0.0.1:0
state: {sqlite: state.db}
auditLog: audit.jsonl
issuanceLog: log
profile: {defaultTTL: 5m, maxTTL: 5m}
clusters:
- {name: demo, issuer: "https://kubernetes.default.svc", audiences: [chancery], jwksFile: jwks.json}
mesh: {files: [shop.yaml]}
policy: {files: [shop.yaml]}
