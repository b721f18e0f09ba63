# docs/reference/config.md has each field. Lines that begin with CHANGE are about your cluster.
apiVersion: v1
kind: ConfigMap
metadata:
  name: chancery
  namespace: chancery
data:
  server.yaml: |
    # CHANGE: choose the trust domain now; changing it later is a migration (docs/operate/migration.md).
    trustDomain: cluster.local
    listen: 0.0.0.0:8443
    serverNames: [chancery.chancery.svc, chancery.chancery.svc.cluster.local, chancery-servers.chancery.svc, chancery-servers.chancery.svc.cluster.local]
    metrics: 0.0.0.0:9443
    state:
      kubernetes: {namespace: chancery-state, inCluster: true}
      sealingKey: /etc/chancery/sealing/state.key
      # The replica's name is the pod's: chancery-0, chancery-1, chancery-2.
    auditLog: /var/lib/chancery/data/audit.jsonl
    issuanceLog: /var/lib/chancery/data/log
    # A pod that stops serves on until Services have left it out; terminationGracePeriodSeconds is longer.
    connections: {drainDelay: 10s}
    clusters:
    - name: Kubernetes
      # CHANGE: what the API server's flag --service-account-issuer has; `kubectl get --raw /.well-known/openid-configuration` shows it.
      issuer: https://kubernetes.default.svc.cluster.local
      audiences: [istio-ca, chancery]
      inCluster: true
      tokenReview: fallback # on EKS, the API server does not list the keys that sign tokens
    # For kubectl chancery. Apply admin/ and publishing/ with these.
    # kubernetesAdmins: {}
    # adminListen: 127.0.0.1:8445
    # publishing: {configMaps: {namespaceSelector: kubernetes.io/metadata.name=chancery}}
