# Values for Chancery's chart, if it configures ztunnel. See docs/move-in/ztunnel.md.
# ztunnel becomes a node agent, and gets the roots and CRLs in its ConfigMaps.
istio:
  enabled: true
mesh:
  enabled: true
  config:
    ztunnel: {}
