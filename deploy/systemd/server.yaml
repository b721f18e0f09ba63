# /etc/chancery/server.yaml: one server without Kubernetes. See docs/reference/config.md.
trustDomain: example.org # CHANGE
listen: 0.0.0.0:8443
state: {sqlite: /var/lib/chancery/state.db}
auditLog: /var/lib/chancery/audit.jsonl
issuanceLog: /var/lib/chancery/log # revocation by machine or identity needs it
