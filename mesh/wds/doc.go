// Package wds serves workloads, services and policies to a stock ztunnel over delta ADS.
//
// Each cluster has its own view of the service registry, built when its first client connects. A stock ztunnel ignores
// a service's scope, so the view enforces it: a LOCAL service has only local endpoints, and refers to a twin of its
// waypoint's Service that selects only endpoints in the client's cluster.
//
// # Clients
//
// Only node agents may connect, on the listener that issues certificates. The server waits until it has read all
// Services, pods and policies. It then sends each ztunnel the full configuration for the cluster that issued its token,
// even if ztunnel has XDS_ON_DEMAND set.
//
// If a ztunnel's NETWORK differs from its cluster's network, it skips the waypoints of services. The server cannot
// detect that.
//
// # Service scope
//
// An entry of serviceScopeConfigs matches a Service if both of its selectors do.
//
// A client always gets the addresses and endpoints of its own cluster. It also gets those of another cluster if the
// Service is GLOBAL there, and is GLOBAL or does not exist in the client's cluster.
//
// The server publishes each Service's scope in the extension chancery.dev/service-scope
// (api/istioworkload/service_scope.proto), which a stock ztunnel ignores. It therefore also publishes each waypoint's
// Service as HOST.same-cluster.internal and HOST.same-network.internal. If such a copy has no endpoint left,
// connections fail, and never bypass the waypoint. While a cluster has no ready pod for a GLOBAL Service behind
// Chancery's waypoint, that Service gets the copy HOST.waypoint.internal, without that cluster's waypoint pods.
//
// A stock ztunnel has these limits:
//
//   - If a connection fails because no waypoint pod is within its scope, ztunnel logs an unknown waypoint. chancery
//     mesh route explains its choice.
//   - If a Service splits its traffic between two waypoints, ztunnel may pick one that has no eligible endpoint. That
//     share of the connections fails until the server's next update removes that waypoint's weight.
//   - Open connections stay open when a Service becomes LOCAL.
//   - Whether another controller's waypoints and gateways enforce scope depends on it. ztunnel never sends a LOCAL
//     Service's connections to a gateway.
//
// # Inputs
//
//   - A pod with the annotation "ambient.istio.io/redirection: enabled" is reached by HBONE.
//   - A Gateway with an HBONE listener defines a waypoint. The waypoint is the Service or pod that the Gateway's status
//     or spec.addresses names, or else the Service with the Gateway's name. istio.io/waypoint-for, allowedRoutes and
//     ambient.istio.io/waypoint-inbound-binding apply.
//   - The labels istio.io/use-waypoint and istio.io/use-waypoint-namespace select the waypoint of a Service, a pod, an
//     entry or a whole namespace. Connections fail if that waypoint is missing, is invalid or does not allow the
//     namespace. They also fail if an object's own label names a waypoint for another kind of traffic.
//   - istio.io/use-waypoint-canary and istio.io/use-waypoint-canary-namespace select a second waypoint for a Service.
//     The annotation istio.io/use-waypoint-canary-weight gives its percentage of the connections.
//   - A Gateway of class istio-east-west lets other networks reach its cluster's network. Its identity is the service
//     account in gateway.istio.io/service-account, or else the one with its name. If a network has no such Gateway,
//     clients in other networks do not get its endpoints.
//   - With PreferClose, PreferSameZone or PreferSameNode in trafficDistribution or
//     networking.istio.io/traffic-distribution, ztunnel prefers the endpoints that the nodes' topology labels show to
//     be near.
//   - ztunnel's DNS proxy returns only addresses of a Service's ipFamilies, and ztunnel dials endpoints only at such
//     addresses. A GLOBAL Service has every family that it has in any cluster.
//
// # Entries
//
// The server sends ztunnel a ServiceEntry or WorkloadEntry only if the entry has a waypoint. ztunnel then sends
// connections for the entry's addresses to that waypoint. It never gets an entry's endpoints. Traffic to an entry
// without a waypoint passes through to the address that the client dialed.
//
// An entry in the root namespace applies to all clients, unless its exportTo is ["."]. An entry in another namespace
// applies to that namespace's clients. A ztunnel gets it only if its ISTIO_META_ISTIO_VERSION is 1.31 or later, because
// earlier versions would apply it to all clients.
//
// If a host has no address in the entry's spec or status, ztunnel's DNS proxy returns 192.0.0.8, where connections
// fail. As in Istio, a client that dials the real address passes through.
//
// # Address conflicts
//
// If several pods or Services claim one IP address, the server gives it to one of them:
//
//  1. An object in the client's cluster wins over one in another cluster.
//  2. Among Services and ready pods, the oldest wins.
//  3. If only pods that are not ready claim it, the newest wins.
//
// # Policies
//
// In ztunnel's logs, a policy's name ends in _namespace, _global or a hash. ztunnel logs the results of dry runs at
// debug level by default. It gets them only if its ISTIO_META_ISTIO_VERSION is 1.29 or later, and "chancery policy
// compile --format ztunnel" omits them, because earlier versions would enforce them.
//
// # Sizes
//
// When a ztunnel reconnects, it lists all its resources in one message of at most 8 MiB. That holds about 100,000 pods
// and Services with names of 60 characters.
//
// Ambient pods with the same labels and service account share two policies for open connections, and each of those
// counts like a pod. A pod that shares them with no other pod therefore counts three times. That is true of a
// StatefulSet's pods, and of all ambient pods if the config has the linkerd group.
//
// A namespace's quota holds about 25,000 resources, so four full namespaces fill the message. The root namespace has no
// quota.
//
// If a namespace exceeds a limit, the server first leaves out its endpoints that are not pods, then its pods, then its
// Services, and last its policies. ztunnel refuses connections to and from a pod that was left out.
//
// A Service with more than 100 ports gets no endpoints if the number of ports times the number of endpoints exceeds
// 20,000.
package wds
