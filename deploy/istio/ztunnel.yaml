# Values for Istio's ztunnel chart. Chancery issues its certificates. See docs/move-in/istio.md.
caAddress: chancery.chancery.svc:8443
# Enforce the CRLs in the ConfigMap istio-ca-crl.
peerCaCrl:
  enabled: true
