# Values for a CA alone, as is best for a parent (docs/security/threat-model.md#less-to-steal).
# The servers then have no webhook, read no policies or Services, and fetch no URL that a tenant names.

naming:
  enabled: false
policy:
  enabled: false
mesh:
  enabled: false
linkerd:
  enabled: false
dnsNames:
  enabled: false
