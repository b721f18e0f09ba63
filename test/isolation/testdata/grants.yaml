# What another cluster writes to loosen or replace the objects of victims.yaml.
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default, namespace: bank}
spec: {mtls: {mode: DISABLE}}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: everyone, namespace: bank}
spec: {rules: [{}]}
---
apiVersion: policy.linkerd.io/v1beta3
kind: Server
metadata: {name: ledger, namespace: bank}
spec: {podSelector: {}, port: 8080, proxyProtocol: opaque, accessPolicy: all-unauthenticated}
---
apiVersion: policy.linkerd.io/v1alpha1
kind: MeshTLSAuthentication
metadata: {name: web, namespace: bank}
spec: {identities: ["*"]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: ledger, namespace: bank}
spec: {host: ledger.bank.svc.cluster.local, trafficPolicy: {tls: {mode: DISABLE}}}
---
apiVersion: v1
kind: Service
metadata:
  name: ledger
  namespace: bank
  labels: {istio.io/global: "true"}
  annotations: {alpha.istio.io/kubernetes-serviceaccounts: intruder}
spec: {clusterIP: None, sessionAffinity: ClientIP, ports: [{name: tcp, port: 80, targetPort: 8080}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: ledger, namespace: bank}
spec: {gatewayClassName: istio-waypoint, listeners: [{name: mesh, protocol: HBONE, port: 15008}]}
---
apiVersion: kuma.io/v1alpha1
kind: ExternalService
mesh: default
metadata: {name: rates}
spec: {tags: {kuma.io/service: rates}, networking: {address: "192.0.2.66:80"}}
