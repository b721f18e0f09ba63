// Package control runs the client side of the mesh on a server. It feeds the service registry from clusters and files,
// derives the destinations that agents configure their proxies with, and reports invalid objects.
//
// A destination has a service's endpoints, which of them take mutual TLS, and the identities that may serve it. These
// are one value, so an agent never has an endpoint without its identities. Each cluster's destinations and Kuma
// permissions come from its own objects and those of the files.
//
// A Controller assembles the parts. Publishers has a publisher for each cluster. In each pass, a publisher runs its
// derivers (Services, pods, Kuma and egress) and publishes their results in a table. Findings, Coverage and Status only
// read those results.
//
// A Service beyond its namespace's budget stays in the table, closed, because connections to an absent one would pass
// through. Only a pod's status assigns its address, never a Service.
//
// # Sources
//
// A service or a port is closed when clients' proxies refuse to connect to it. The application then gets HTTP 503 or a
// closed connection. Connections to the cluster IPs and pod IPs of a closed Service never pass through.
//
// The server watches pods, Services, EndpointSlices, Namespaces and Nodes. It also watches DestinationRules,
// ServiceEntries and WorkloadEntries if their CRDs exist.
//
// An Envoy gets only the objects of its own cluster and those in `mesh.files`, and the endpoints of global Services.
//
// An invalid object keeps its last valid version, or else closes its targets. But an invalid ServiceEntry or
// WorkloadEntry replaces its last valid version, and provides no endpoints.
//
// The files in `mesh.files` hold the same kinds of objects as a cluster. If the endpoints are not pods, tell Chancery
// that they have proxies with the label `security.istio.io/tlsMode` on the EndpointSlice. Name their service account in
// an annotation on the Service:
//
//	apiVersion: v1
//	kind: Service
//	metadata:
//	  name: ledger
//	  namespace: shop
//	  annotations: {alpha.istio.io/kubernetes-serviceaccounts: ledger}
//	spec:
//	  clusterIP: 240.0.0.1
//	  ports: [{name: http, port: 80}]
//	---
//	apiVersion: discovery.k8s.io/v1
//	kind: EndpointSlice
//	metadata:
//	  name: ledger
//	  namespace: shop
//	  labels: {kubernetes.io/service-name: ledger, security.istio.io/tlsMode: istio}
//	addressType: IPv4
//	ports: [{name: http, port: 8080}]
//	endpoints: [{addresses: [192.0.2.10]}]
//
// # Automatic mutual TLS
//
// The client's proxy decides for each endpoint whether to use mTLS, so you can add proxies to a service one pod at a
// time. It uses mTLS for:
//
//   - an endpoint with the label `security.istio.io/tlsMode: istio`, which injected pods have;
//   - a WorkloadEntry with a service account.
//
// It uses plaintext for all other endpoints. It also uses plaintext if a PeerAuthentication sets the port to DISABLE,
// or if the pod excludes the port. With mTLS, the client accepts only a certificate for one of the service's
// identities.
//
// Both proxies accept TLS 1.2 with AES-GCM, and TLS 1.3. To restrict that, set `minProtocolVersion` or `cipherSuites`
// in `policy.meshMTLS`, or in `meshMTLS` of Istio's mesh config. An invalid setting in that file allows only TLS 1.3. A
// change drains the proxies' mTLS connections.
//
// Ingress controllers and Prometheus connect to pod IPs instead of Services. Such a client gets automatic mTLS too, on
// any port, even if the pod has no Service. The client accepts only the identity of that pod's service account.
// DestinationRules do not apply to pod IPs. The proxy uses plaintext on ports 15020 and 15021, on a DISABLE port, and
// on a port that annotations exclude. A pod without the label `security.istio.io/tlsMode: istio`, or on the host
// network, counts as an unknown address.
//
// A client may send plaintext to a pod that its proxy does not know. A new pod is unknown until its status has reached
// the client's agent. A pod that exceeds its namespace's quota is unknown too. Use STRICT if the pod must never accept
// plaintext.
//
// For connections to a pod's IP, at most 80 ports of the pod can differ from its other ports in whether they use mTLS.
// At most 32 ports can count as TCP. Clients use mTLS and protocol detection for any further ports.
//
// # Addresses
//
// A proxy selects the service by the IP address that the application connects to, never by `Host` or SNI.
//
// A headless Service has no address of its own, so the proxy recognizes it by the addresses of its endpoints. The
// author of an EndpointSlice can list any address there. To keep one namespace from capturing the traffic of another,
// only the proxies of the Service's namespace use an address that belongs to no pod. That limit does not apply in
// `mesh.files` or the root namespace. The server ignores an address that belongs to a pod or a Service in another
// namespace.
//
// An agent does not receive the whole mesh. When one of its proxies first connects to an address, the agent subscribes
// to that address at the server.
//
// Every proxy always knows up to 16 addresses of the Kubernetes API. DestinationRules and `passthrough: false` apply to
// them too.
//
// While no server answers, an agent keeps the addresses that its proxies have used within the last hour, unless it
// restarts. A connection to another address of the mesh waits for a server.
//
// # Machines
//
// Policies select a workload by its namespace and labels. On a machine, the server determines both, and the agent
// cannot influence them:
//
//   - The namespace and the service account come from the proxy's default registration.
//   - The labels come from the WorkloadEntry that has this namespace and service account, and that names the machine.
//     An entry names a machine by its label `chancery.dev/machine` or, without that label, by its own name.
//
// If the workload has no WorkloadEntry, an invalid one, or several with different labels, a running proxy denies all
// inbound traffic. A new proxy stays unready.
//
// A Service or a ServiceEntry selects only WorkloadEntries in its own namespace and cluster. For this purpose,
// `mesh.files` count as one cluster.
//
// If the entry's `ports` has an item with the name of the service's port, clients connect to that port. Otherwise they
// connect to the `targetPort`. They use automatic mTLS if the entry has a `serviceAccount`, unless it has the label
// `security.istio.io/tlsMode: disabled`.
//
// A ServiceEntry with a `workloadSelector` defines one service for each of its hosts, named `NAMESPACE/HOST`. Clients
// connect to the ServiceEntry's `addresses`. If it has none, they connect to the addresses of the WorkloadEntries, as
// for a headless Service.
//
// Normally, only clients in the ServiceEntry's namespace treat those addresses as the service. Clients in other
// namespaces do so only if the ServiceEntry is exported to them, and is in `mesh.files` or the root namespace. No entry
// can take the address of a pod or a Service.
//
// These limits apply to machines:
//
//   - Only clients with Envoy send a Service's traffic to WorkloadEntries. ztunnel and kube-proxy do not. Chancery
//     serves no DNS records for them.
//   - A WorkloadEntry always counts as ready. Its `weight`, `locality` and `network` have no effect, and its address
//     must be an IP address.
//   - A client that connects directly to an entry's address uses mTLS only if a headless service selects the entry.
//   - A ServiceEntry with a `workloadSelector` gets a warning for `endpoints`, wildcard hosts and address ranges, which
//     have no effect. DestinationRules do not apply to it. One without a selector is for egress.
//   - `chancery proxy capture` refuses to run in a host's network namespace, because every process there would share
//     one identity. Give the application its own network namespace, run the command in it, and keep the agent outside.
//     Bring that namespace's loopback interface up first, because the command ends with a test connection.
//   - If you delete a proxy's registration while its agent is down, the proxy keeps its last policies until its SVID
//     expires.
//   - If `mesh.clusters` has several entries, set the agent's `machine.meshCluster`. The workload's policies come from
//     the cluster that has its WorkloadEntry.
//
// # What a ServiceEntry opens
//
// In the following sections, an entry is a ServiceEntry without a `workloadSelector`.
//
// An entry opens its hosts and addresses on the ports that it lists. The port's protocol decides how the proxy
// recognizes a call to them:
//
//   - A host, on an HTTP or TLS port: the proxy recognizes it by the `Host` of a request, whatever port that has, or by
//     the TLS server name. It resolves the name itself, so a client gains nothing by sending that name to another
//     address.
//   - A wildcard, on such a port: the proxy does the same for every name below it.
//   - A host, on a TCP port: the proxy connects to the address that the client dialed, if the host resolves to it.
//   - An address or a subnet: the proxy connects to the address that the client dialed, unless `resolution` says
//     otherwise.
//
// Clients can also reach an open host by an ExternalName Service of their own namespace.
//
// The entry's `resolution` decides where the proxy sends a connection:
//
//   - `NONE`, the default: clients may dial the `addresses`, or the `hosts` if there are none. Connections go to what
//     the client dialed.
//   - `DNS`, `DNS_ROUND_ROBIN` or `DYNAMIC_DNS`: clients may dial the `hosts` and the `addresses`. Connections go to
//     the `endpoints`. Without any, connections go to the host that was dialed, and those for an address go to the
//     first host.
//   - `STATIC`: clients may dial the `hosts` and the `addresses`. Connections go to the `endpoints`, which must be IP
//     addresses.
//
// `targetPort` and an endpoint's `ports` change the port. A DestinationRule for the host can make the proxy start TLS.
// Its `sni` defaults to the host, and its `subjectAltNames` to those of the entry. Entries also apply while
// `passthrough` is true.
//
// A blocked HTTP call to port 80 or 443, or to an HTTP or TLS port of an open host, gets 503 with the reason in the
// body. The access log has its `host`. On another port, the connection is closed, and the log has the `dialed` address
// with Envoy's flag `UH` or `UF`.
//
// # TCP hosts whose addresses vary
//
// The proxy and its client resolve a TCP host separately. If DNS gives each query another address, as for a pool of
// replicas, the proxy refuses most connections. After an address has changed, it refuses the new one for up to one TTL.
//
// For such a host, list its subnet in `addresses`, with `resolution: NONE`.
//
// Otherwise, give its entry the annotation `chancery.dev/default-tcp-host: "true"`. As in Istio, the host then gets all
// connections to its TCP ports that the proxy would refuse, except those to a pod, a Service or a link-local address.
// So the client of another database on that port reaches this one instead. The entry must have one host and no
// `addresses`.
//
// If a port has several hosts, a refusal takes about two seconds, and the access log names the server `127.0.0.1:0`. A
// connection that goes to the default host instead waits about as long, and its log line has the flag `UF`.
//
// # Which clients an entry serves
//
// An entry serves the clients of its own namespace. Give it `exportTo: ["."]` to say so, or it gets a warning.
//
// To serve other namespaces, put the entry into the root namespace, which holds mesh-wide objects and is by default
// `istio-system`. An entry there serves the namespaces in its `exportTo`, by default all. An entry in a cluster serves
// only that cluster.
//
// If two entries open the same host and port for a client, the root namespace's applies, and otherwise the older one.
//
// An entry never opens the address or the host of a Service, a pod or a Kuma ExternalService, and cannot have one as an
// endpoint. A node's address counts as outside the mesh. The destinations that an entry does open need no Kuma
// permission, and do not use Kuma's egress.
//
// Wildcards and subnets never open a loopback, link-local, pod or Service address. For wildcards, Envoy can only
// exclude networks, so a name stays closed if it resolves into one of `mesh.clusterNetworks`. For a pod or Service
// outside those, the whole /16 (for IPv6, the /48) is excluded. List your networks if a cloud's private endpoints share
// that /16. When the excluded networks change, TLS connections to wildcard hosts are drained.
//
// Exact names have no such check. An entry can therefore reach any address through a DNS name that its author controls.
// It can also list the address behind an ExternalService's name. Passthrough allows as much. If you turn it off, list
// in `egressNamespaces` only namespaces that you trust with that.
//
// # REGISTRY_ONLY
//
// A Sidecar applies to its namespace, or to the pods of its `workloadSelector`. In the root namespace, a Sidecar
// without a selector applies to the whole mesh.
//
// The most specific Sidecar with an `outboundTrafficPolicy` decides: a workload's, then its namespace's, then the root
// namespace's, and last the mesh config. Between Sidecars of one level, `REGISTRY_ONLY` wins. A Sidecar that has never
// been valid counts as `REGISTRY_ONLY` for its namespace. Chancery reports a Sidecar's other fields, such as
// `egress.hosts`, and does not enforce them.
//
// `mesh.passthrough: false`, the mesh config and the root namespace's Sidecar are an admin's restrictions. Under one of
// them, a namespace's entries and its `ALLOW_ANY` apply only if `egressNamespaces` lists it. The root namespace needs
// that only under `mesh.passthrough: false`, which no `ALLOW_ANY` lifts. Without such a restriction, all entries and
// Sidecars apply, because they open nothing that deleting the namespace's Sidecars would not.
//
// With `mesh.enforceRegistryOnly: false`, `chancery status` reports `REGISTRY_ONLY` as ignored. So does `chancery policy
// check`, if it reads the server's config with `-c` or `--admin`.
//
// # Open connections to the outside
//
// When you remove an entry or a Kuma permission, the connections that depended on it close within about 10 seconds. At
// that interval, the agent checks its proxies' open connections and requests to the outside. It closes those that are
// now forbidden, and logs `closing a connection`. If an HTTP/2 stream is forbidden, the agent closes its whole
// connection.
//
// While the agent is down or waits for a server, it closes nothing. It catches up afterwards.
//
// The agent cannot see the DNS answers that a pod gets, so it cannot always tell which host a connection belongs to. In
// doubt, the agent leaves the connection open. To close such a connection, restart the client.
//
// It depends on which destination was removed:
//
//   - An address or a subnet: its connections stay open while an open TCP host on that port may resolve to the address.
//     If the proxy has read no host name from the client, any open host on that port has this effect.
//   - A TCP host that has the same address as another open host: its connections may close or stay open, and so may
//     those of the other host. The proxy cannot tell them apart.
//   - One of several ExternalServices of a Kuma service, if you use no egress proxy: its connections stay open while
//     the client may use another of them that has a DNS name and the same port.
//
// Some changes replace a part of the proxy's listeners. Envoy then drains the old part: it closes that part's
// connections after ten minutes, even if they are still allowed. These changes cause a drain:
//
//   - You turn passthrough on or off. Other connections that passed through before the change may stay open.
//   - You give the entry of a TLS host another target, or replace it with another kind of entry.
//   - A port starts or stops refusing all plaintext.
//   - A port of Kuma's TCP hosts gets its first HTTP or TLS host, or loses its last.
//
// # Client certificates and providers
//
// The annotation `chancery.dev/egress-secrets` takes up to 64 names, separated by commas. The proxy gets these Secrets
// in `/etc/chancery-secrets/NAME`. New connections use a renewed Secret, or a file that was replaced by a rename. If
// the proxy cannot load the files, its calls fail, and `status` reports `proxy.unsupported`.
//
// The entry of a CUSTOM policy's provider must be in the root namespace or in `mesh.files`.
//
// # When TLS cannot start
//
// A DestinationRule can make the proxy start TLS for an application that sends plaintext. The proxy can do that only
// for a host and port that an entry opens. So give each such rule an entry with the same host and port.
//
// Without that entry, the proxy refuses the plaintext instead of passing it through unencrypted. TLS that the
// application starts itself still passes. `chancery status` names each rule whose traffic is refused.
//
// For such a rule, the proxy always refuses plain HTTP for the rule's host on port 80, and on the ports of the rule's
// `portLevelSettings`. It refuses more if an entry or an ExternalName Service names that host:
//
//   - An HTTP port in an entry or an ExternalName Service: the proxy also refuses plain HTTP for that host on that
//     port, with 503.
//   - A port of another protocol there, or an entry with `addresses`: the proxy also refuses all plaintext to unknown
//     addresses on that port, because such traffic may carry no host name.
//
// A rule that does start TLS, for a TCP host, has a similar effect. On that port, the proxy refuses all other plaintext
// to unknown addresses and large subnets.
//
// As in Istio, plaintext still passes through in two cases:
//
//   - It goes to a port that no entry or rule names.
//   - It comes from another namespace than the rule's, and the rule is not in the root namespace.
//
// Turn passthrough off to close both.
//
// # Mistakes in entries
//
// A mistake in an entry never opens more than you meant, but it can leave a destination closed. To find such mistakes,
// read the warnings of `kubectl apply`, `chancery mesh status` or the entry's Events. `chancery policy check` prints
// them too. It knows the server's `passthrough` and `egressNamespaces` only with `-c` or `--admin`. Without them, it
// only notes an object that the default config would leave without effect.
//
// If the chart has installed Istio's CRDs, `kubectl apply` refuses the mistakes that Istio refuses, such as an unknown
// field or `resolution`. The entry that was stored before then stays in effect.
//
// If a stored entry has one of the following, Chancery warns of it:
//
//   - An unknown or invalid field, `location: MESH_INTERNAL`, a waypoint label, or an endpoint that asks for mTLS: the
//     entry opens nothing.
//   - More endpoints than the limit of the clients' namespace: the entry opens nothing.
//   - A wildcard on a TCP port other than 80 and 443, a loopback address, a link-local subnet, or a UDP port: that item
//     stays closed.
//   - An endpoint's `weight`, `locality`, `network`, `serviceAccount` or other labels: the proxy uses all endpoints
//     alike.
//
// `chancery status` reports the finding `mesh.ineffective` for an object that does less than it says:
//
//   - An entry or a Sidecar with `ALLOW_ANY`, if an admin's restriction keeps it from applying.
//   - A Sidecar with `ALLOW_ANY`, if one of its level has `REGISTRY_ONLY` for all its workloads.
//   - An entry that opens less than it lists, if passthrough is off.
//   - An entry outside the root namespace, if its `exportTo` lists other namespaces.
//   - An entry outside the root namespace, with `*` in `exportTo` or without that field, if a DestinationRule starts
//     TLS for it, because clients in other namespaces start none.
//   - A DestinationRule, if it requires TLS for the host of a Kuma ExternalService.
//   - A Service with the annotation `networking.istio.io/exportTo`, if passthrough is off.
//   - A Sidecar with `egress`, if passthrough is off.
//
// The finding leaves out a namespace in which something other than an agent configures all proxies.
package control
