# The namespace demo has proxies, STRICT and restricted egress. The programs in canary have no proxy.
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Namespace
  metadata: {name: demo, labels: {chancery.dev/inject: enabled, pod-security.kubernetes.io/enforce: restricted}}
- {apiVersion: v1, kind: Namespace, metadata: {name: canary}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: client, namespace: demo}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: gateway, namespace: demo}}
- apiVersion: security.istio.io/v1
  kind: PeerAuthentication
  metadata: {name: default, namespace: demo}
  spec: {mtls: {mode: STRICT}}
- apiVersion: security.istio.io/v1
  kind: PeerAuthentication
  metadata: {name: gateway, namespace: demo}
  spec:
    selector: {matchLabels: {app: gateway}}
    portLevelMtls: {"8443": {mode: DISABLE}}
- apiVersion: security.istio.io/v1
  kind: AuthorizationPolicy
  metadata: {name: gateway, namespace: demo}
  spec:
    selector: {matchLabels: {app: gateway}}
    action: DENY
    rules: [{to: [{operation: {ports: ["8443"], paths: ["/admin*"]}}]}]
- apiVersion: security.istio.io/v1
  kind: AuthorizationPolicy
  metadata: {name: ledger, namespace: demo}
  spec:
    selector: {matchLabels: {app: ledger}}
    rules: [{from: [{source: {principals: [cluster.local/ns/demo/sa/client, cluster.local/ns/demo/sa/gateway]}}]}]
- apiVersion: security.istio.io/v1
  kind: AuthorizationPolicy
  metadata: {name: web, namespace: demo}
  spec:
    selector: {matchLabels: {app: web}}
    action: DENY
    rules: [{from: [{source: {principals: [cluster.local/ns/demo/sa/default]}}]}]
- apiVersion: security.istio.io/v1
  kind: AuthorizationPolicy
  metadata: {name: web-from-demo, namespace: demo}
  spec:
    selector: {matchLabels: {app: web}}
    # Above, cluster.local means the local domain, as in Istio. This value matches the new one only by the migration.
    rules: [{from: [{source: {principals: [cluster.local/ns/demo/*]}}]}]
- apiVersion: networking.istio.io/v1
  kind: Sidecar
  metadata: {name: default, namespace: demo}
  spec: {outboundTrafficPolicy: {mode: REGISTRY_ONLY}}
- apiVersion: networking.istio.io/v1
  kind: ServiceEntry
  metadata: {name: partner, namespace: demo}
  spec:
    hosts: [partner.example.org]
    exportTo: ["."]
    resolution: DNS
    ports: [{name: https, number: 443, protocol: TLS}]
