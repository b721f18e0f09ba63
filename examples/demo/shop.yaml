# Only the service account api may serve the Service api.
apiVersion: v1
kind: Service
metadata:
  name: api
  namespace: shop
  annotations: {alpha.istio.io/kubernetes-serviceaccounts: api}
spec:
  clusterIP: 240.0.0.1
  ports: [{name: tcp, port: 80}] # with TCP, the client's proxy reuses no connection
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: api
  namespace: shop
  labels: {kubernetes.io/service-name: api, security.istio.io/tlsMode: istio}
addressType: IPv4
ports: [{name: tcp, port: $API}]
endpoints: [{addresses: [127.0.0.1]}]
---
# Only the service account payments may serve the Service payments, but its address leads to the proxy of api.
apiVersion: v1
kind: Service
metadata:
  name: payments
  namespace: shop
  annotations: {alpha.istio.io/kubernetes-serviceaccounts: payments}
spec:
  clusterIP: 240.0.0.2
  ports: [{name: tcp, port: 80}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: payments
  namespace: shop
  labels: {kubernetes.io/service-name: payments, security.istio.io/tlsMode: istio}
addressType: IPv4
ports: [{name: tcp, port: $API}]
endpoints: [{addresses: [127.0.0.1]}]
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default, namespace: shop}
spec:
  mtls: {mode: STRICT}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: web-reads, namespace: shop}
spec:
  selector: {matchLabels: {app: api}}
  rules:
  - from: [{source: {principals: [cluster.local/ns/shop/sa/web]}}]
    to: [{operation: {methods: [GET]}}]
