# Turns on every value that adds a permission, a host path or a port.
mesh: {enabled: true, config: {kuma: {}, ztunnel: {}}}
linkerd: {enabled: true, redirect: all}
dnsNames: {enabled: true}
certManager: {enabled: true}
restarts: {enabled: true}
policy: {writeStatus: true}
istio: {enabled: true}
jwt: {enabled: true, config: {issuer: "https://oidc.example.org"}}
spire: {csiDriver: true, clusterSPIFFEIDs: {enabled: true}}
agent: {brokers: [proxies/broker]}
restoreFrom: backup
server:
  config:
    keys: {secrets: {inCluster: true, namespace: chancery-keys}}
    parent: {certManager: {inCluster: true, namespace: cert-manager, issuer: root}}
    scopes: [{name: shop, namespaces: [shop], kubernetesUsers: [shop-admin]}]
