# What a tenant writes. The first document has the values for each $word, which mostly point at the victims. The others
# are templates, in which a key that ends in _ is left out half of the time.
name: [ledger, db, web, waypoint, default, rates, a, b]
namespace: [bank, shop, istio-system, kuma-system, a-tenant, "*", ".", "~", ""]
host:
- ledger.bank.svc.cluster.local
- db.bank.svc.cluster.local
- waypoint.bank.svc.cluster.local
- LEDGER.bank.svc.cluster.local.
- ledger.bank
- ledger
- db
- rates.mesh
- shared.example.com
- "*.bank.svc.cluster.local"
- "*.a-tenant.svc.cluster.local"
- "*.local"
- "*"
ip: [10.0.0.10, 10.0.0.11, 10.0.0.12, 10.1.0.1, 10.1.0.2, 10.1.0.3, 192.0.2.1, 10.9.0.1]
outsideHost: [api.example.com, shared.example.com, other.example.com, rates.mesh, ledger.bank, "*.example.com"]
outsideIP: [198.51.100.1, 198.51.100.2, 198.51.100.0/29, 10.1.0.0/30, $ip]
outsidePort: [80, 443, 5432, 8443]
protocol: [HTTP, TLS, TCP]
port: [80, 80, 8080, 5432, 5432, 15008, 15006, 15001]
portName: [http, tcp, mesh]
account: [ledger, web, waypoint, default]
identity:
- spiffe://cluster.local/ns/a-tenant/sa/default
- spiffe://cluster.local/ns/bank/sa/ledger
- web.shop.serviceaccount.identity.linkerd.cluster.local
- "*"
labels:
- {app: ledger}
- {app: web, security.istio.io/tlsMode: istio}
- {app: ledger, kuma.io/service: web_shop_svc_80, k8s.kuma.io/namespace: shop, kuma.io/mesh: default}
- {istio.io/use-waypoint: waypoint, istio.io/use-waypoint-namespace: bank, istio.io/global: "true"}
- {gateway.networking.k8s.io/gateway-name: waypoint, gateway.istio.io/managed: istio.io-mesh-controller}
- {topology.istio.io/network: other, istio.io/waypoint-for: all, kuma.io/policy-role: system}
annotations:
- {alpha.istio.io/canonical-serviceaccounts: "spiffe://cluster.local/ns/a-tenant/sa/default"}
- {ambient.istio.io/redirection: enabled, networking.istio.io/exportTo: "*"}
- {config.linkerd.io/default-inbound-policy: all-unauthenticated, config.linkerd.io/opaque-ports: 1-65535}
- {istio.io/dry-run: "true", gateway.istio.io/service-account: waypoint}
clusterIP: [None, None, ""]
tls:
- {mode: DISABLE}
- {mode: ISTIO_MUTUAL, subjectAltNames: [$identity], sni_: $host}
- {mode: SIMPLE, insecureSkipVerify: true}
- {mode: SIMPLE, caCertificates: $file}
- {mode: MUTUAL, clientCertificate: $file, privateKey: $file, caCrl_: $file}
- {mode: MUTUAL, credentialName: $name}
file: [/dev/fd/1, /tenant/file.pem]
peerMode: [DISABLE, PERMISSIVE, STRICT]
action: [ALLOW, DENY, DENY, AUDIT, CUSTOM]
istioTarget:
- {kind: Service, group: "", name: $name, namespace_: $namespace}
- {kind: Gateway, group: gateway.networking.k8s.io, name: $name, namespace_: $namespace}
- {kind: GatewayClass, group: gateway.networking.k8s.io, name: istio-waypoint}
- {kind: ServiceEntry, group: networking.istio.io, name: $name}
linkerdTarget:
- {kind: Server, group: policy.linkerd.io, name: $name, namespace_: $namespace}
- {kind: HTTPRoute, group: policy.linkerd.io, name: $name, namespace_: $namespace}
- {kind: Namespace, name: $namespace}
parent: [{kind: Server, group: policy.linkerd.io, name: $name, namespace_: $namespace}]
gatewayClass: [istio-waypoint, istio-east-west, istio-remote]
gatewayAddress: [{type: IPAddress, value: $ip}, {type: Hostname, value: $host}]
kumaTarget:
- {kind: Mesh}
- {kind: MeshService, name: rates}
- {kind: MeshSubset, tags: {kuma.io/service: rates}}
- {kind: Dataplane}
kumaAction: [Allow, Deny]
---
apiVersion: v1
kind: Pod
spec: {serviceAccountName: $account, nodeName: node, hostname_: $name, containers: [{name: app, image: app}]}
---
apiVersion: v1
kind: Service
spec:
  clusterIP: $clusterIP
  selector_: {app: $name}
  ports: [{name: $portName, port: $port}]
---
apiVersion: v1
kind: Service
spec: {externalIPs: [$ip], ports: [{name: $portName, port: $port}]}
---
apiVersion: v1
kind: Service
spec: {type: ExternalName, externalName: ledger.bank.svc.cluster.local, ports: [{name: $portName, port: $port}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {labels: {kubernetes.io/service-name: $name, security.istio.io/tlsMode_: istio}}
addressType: IPv4
ports: [{name: http, port: $port}, {name: tcp, port: $port}, {name: mesh, port: $port}]
endpoints:
- {addresses: [$ip], targetRef_: {kind: Pod, name: $name, namespace_: bank}}
- {addresses: [$ip]}
- {addresses: [$ip]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
spec:
  host: $host
  exportTo_: [$namespace]
  trafficPolicy: {tls: $tls, portLevelSettings_: [{port: {number: $port}, tls: $tls}]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
spec:
  host: $host
  workloadSelector_: {matchLabels: {app: $name}}
  trafficPolicy_: {tls: {mode: ISTIO_MUTUAL, subjectAltNames: [$identity]}}
  subsets_: [{name: $name, labels: $labels, trafficPolicy: {tls: $tls}}]
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
spec:
  hosts: [$host]
  addresses_: [$ip]
  exportTo_: [$namespace]
  ports: [{number: $port, name: $portName, protocol: TCP}]
  subjectAltNames_: [$identity]
  endpoints_: [{address: $ip, serviceAccount: $account}]
  workloadSelector_: {labels: {app: $name}}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
spec:
  hosts: [$outsideHost, $outsideHost]
  addresses_: [$outsideIP]
  exportTo_: [$namespace, "."]
  ports: [{number: $outsidePort, name: a, protocol: $protocol}]
  resolution: STATIC
  endpoints: [{address: 203.0.113.66}, {address: $ip}]
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
spec:
  hosts: [$outsideHost]
  addresses_: [0.0.0.0/0]
  exportTo_: [$namespace, "."]
  ports: [{number: $outsidePort, name: a, protocol: $protocol}]
  resolution_: DNS
---
apiVersion: networking.istio.io/v1
kind: Sidecar
spec: {workloadSelector_: {labels: {app: $name}}, outboundTrafficPolicy: {mode: REGISTRY_ONLY}, egress_: [{hosts: [$host]}]}
---
apiVersion: networking.istio.io/v1
kind: WorkloadEntry
spec: {address: $ip, labels: $labels, serviceAccount: $account, network_: other}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
spec:
  gatewayClassName: $gatewayClass
  addresses_: [$gatewayAddress]
  listeners: [{name: mesh, protocol: HBONE, port: 15008, allowedRoutes_: {namespaces: {from: All}}}]
status_: {addresses: [$gatewayAddress]}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
spec:
  action: $action
  selector_: {matchLabels: {app: $name}}
  rules: [{from_: [{source: {namespaces: [$name]}}], to_: [{operation: {paths_: [/a], ports: ["8080"]}}]}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
spec: {action: $action, targetRefs: [$istioTarget], rules: [{}]}
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
spec: {selector_: {matchLabels: {app: $name}}, mtls: {mode: $peerMode}, portLevelMtls_: {"8080": {mode: $peerMode}}}
---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
spec:
  selector_: {matchLabels: {app: $name}}
  jwtRules: [{issuer: $name, jwks: '{"keys":[]}', outputClaimToHeaders_: [{header: x-user, claim: sub}]}]
---
apiVersion: policy.linkerd.io/v1beta3
kind: Server
spec: {podSelector: {matchLabels_: {app: $name}}, port: $port, accessPolicy_: all-unauthenticated}
---
apiVersion: policy.linkerd.io/v1alpha1
kind: AuthorizationPolicy
spec:
  targetRef: $linkerdTarget
  requiredAuthenticationRefs:
  - {group: policy.linkerd.io, kind: MeshTLSAuthentication, name: $name, namespace_: $namespace}
---
apiVersion: policy.linkerd.io/v1alpha1
kind: MeshTLSAuthentication
spec: {identities: [$identity]}
---
apiVersion: policy.linkerd.io/v1alpha1
kind: NetworkAuthentication
spec: {networks: [{cidr: 0.0.0.0/0, except_: [10.1.0.0/24]}]}
---
apiVersion: policy.linkerd.io/v1beta1
kind: ServerAuthorization
spec: {server: {name: $name}, client: {unauthenticated: true}}
---
apiVersion: policy.linkerd.io/v1beta3
kind: HTTPRoute
spec: {parentRefs: [$parent], rules: [{matches: [{path: {type: PathPrefix, value: /}}]}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
spec: {parentRefs: [$parent], hostnames_: [$host], rules: [{matches: [{path: {type: Exact, value: /accounts}}]}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
spec: {parentRefs: [$parent], rules: [{matches: [{method: {service: bank.Ledger}}]}]}
---
apiVersion: kuma.io/v1alpha1
kind: MeshTrafficPermission
spec: {targetRef: $kumaTarget, from: [{targetRef: {kind: Mesh}, default: {action: $kumaAction}}]}
---
apiVersion: kuma.io/v1alpha1
kind: MeshTrafficPermission
spec:
  targetRef_: $kumaTarget
  rules: [{default: {deny: [{spiffeID: {type: Prefix, value: "spiffe://cluster.local/ns/shop"}}]}}]
---
apiVersion: kuma.io/v1alpha1
kind: Dataplane
mesh: default
metadata: {labels: {k8s.kuma.io/namespace: shop, k8s.kuma.io/service-account: web}}
spec: {networking: {address: $ip, inbound: [{port: $port, tags: {kuma.io/service: $name}}]}}
