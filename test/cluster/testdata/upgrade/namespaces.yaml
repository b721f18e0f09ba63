# Two namespaces with proxies, so that a rotation can move one of them.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: front, labels: {chancery.dev/inject: enabled}}}
- {apiVersion: v1, kind: Namespace, metadata: {name: back, labels: {chancery.dev/inject: enabled}}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: caller, namespace: front}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: ledger, namespace: back}}
- apiVersion: security.istio.io/v1
  kind: PeerAuthentication
  metadata: {name: default, namespace: back}
  spec: {mtls: {mode: STRICT}}
- apiVersion: security.istio.io/v1
  kind: AuthorizationPolicy
  metadata: {name: ledger, namespace: back}
  spec: {rules: [{from: [{source: {principals: [cluster.local/ns/front/sa/caller]}}]}]}
- apiVersion: v1
  kind: Service
  metadata: {name: ledger, namespace: back}
  # On a TCP port, each connection has a handshake of its own between the proxies.
  spec: {selector: {app: ledger}, ports: [{name: http, port: 8080}, {name: tcp, port: 9000}]}
