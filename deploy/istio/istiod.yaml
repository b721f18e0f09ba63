# Values for Istio's istiod chart. On a running mesh, follow docs/move-in/istio.md: the CA is turned off last.
global:
  # chancery.NAMESPACE.svc, where NAMESPACE is that of Chancery's release.
  caAddress: chancery.chancery.svc:8443
env:
  ENABLE_CA_SERVER: "false"
