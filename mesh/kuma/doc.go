// Package kuma implements Kuma's permissions for external services. It parses ExternalService, TrafficPermission,
// MeshTrafficPermission and Dataplane objects, and compiles them into destinations whose endpoints depend on the
// client.
//
// It uses no files, network or clock.
//
// # Formats
//
// Objects are CRDs of kuma.io/v1alpha1, or files in Kuma's universal format, with type and name at the top level.
// ExternalService and TrafficPermission are cluster-scoped. With passthrough on, permissions cannot be enforced, and
// the status reports mesh.unenforced. "chancery policy diff" does not compare external services if one side is @server.
//
// # Which TrafficPermission applies
//
// The candidates for an ExternalService are the permissions with a destination that matches its tags. The winner is the
// one with:
//
//  1. the most tags in that destination, including those with the value *;
//  2. then the most tags with an exact value;
//  3. then the latest metadata.creationTimestamp, or creationTime in the universal format;
//  4. then the smallest name.
//
// A client is allowed if one of the winner's sources matches it. The client must have every tag of that source. The
// value * matches any value, but the client must still have the tag.
//
// If no permission matches a service, every client is denied. There is one exception: while the mesh has no
// TrafficPermission at all, a client whose Dataplane describes a gateway is allowed.
//
// # A client's tags
//
// Besides the tags in docs/integrations/kuma.md, a pod has the kuma.io/service CONTROLLER_NAMESPACE_svc, after its
// Deployment, CronJob or other controller. Anyone who can create pods in the namespace chooses that tag, so it counts
// only where a MeshTrafficPermission denies. The tags of a Service exist for each of its TCP ports.
//
// A pod can have several values of kuma.io/service, and has a separate set of tags for each. All tags of a source must
// match within one set. A source therefore cannot combine the name of one Service with the port of another.
//
// Kuma itself gives a pod further tags, which Chancery cannot determine. Examples are the tags for a pod's protocol,
// instance, host name, region and topology zone. When such a tag leaves a doubt, Chancery denies access. A rule that
// denies may therefore match more clients than it would in Kuma, but a rule that allows never does.
//
// # Dataplanes
//
// A Dataplane is Kuma's description of one proxy. It lists tags for each port that the proxy serves, under
// networking.inbound, or for a gateway, under networking.gateway. To give tags to an identity yourself, put a Dataplane
// into mesh.files. The identity gets one set of tags for each inbound, or the tags of the gateway.
//
// Chancery ignores the other fields, such as outbound. It also ignores Dataplanes that are stored in a cluster. It
// derives the identity from the Dataplane as follows:
//
//   - The namespace is the label k8s.kuma.io/namespace. Without that label, it is the Dataplane's namespace, or else
//     its mesh.
//   - The service account is the label or annotation k8s.kuma.io/service-account or kuma.io/workload. Without those, it
//     is the Dataplane's name.
//
// # Reaching a service
//
// The proxy recognizes an ExternalService's own address by the IP address, or else by the HTTP Host or TLS server name.
// With passthrough off, a client whose protocol has no host name can dial the addresses that the host resolves to.
//
// Several ExternalServices can share a kuma.io/service, and then form one service. SERVICE.mesh, on port 80 or a port
// of the service, reaches each of them that the client may use. Its virtual IP address is in 240.0.0.0/8, and is
// derived from the name. A listener from "chancery proxy bootstrap --outbound 8080=kuma.service/SERVICE:80" reaches the
// same.
//
// On a port where the proxy recognizes TCP services by host name, it waits a second for the client's first bytes. A
// protocol in which the server speaks first starts that much later.
//
// With networking.tls.enabled, the proxy originates TLS and verifies the server's name, unless skipHostnameVerification
// is set. caCert, clientCert and clientKey may be a file or a secret. caCert may also be inline or inlineString, and
// defaults to the system's roots. The proxy that connects reads the files, which need an absolute path outside /dev,
// /proc and /sys. A secret is the key value of a Secret that this proxy's pod mounts.
//
// The status reports a DestinationRule that requires TLS to an ExternalService's host, because it does not apply.
//
// # The egress
//
// A client's proxy connects to the egress with mesh mTLS and the server name EXTERNALSERVICE.external.mesh. The egress
// then checks the permissions of that ExternalService.
//
//   - If a MeshTrafficPermission denies a request to an HTTP service, the client gets HTTP 403. If a TrafficPermission
//     denies the client, or the service is not HTTP, the egress closes the connection.
//   - The egress knows a client only by its SPIFFE ID. If a source selects by labels or a zone, Chancery looks up the
//     pods that match it now, and the egress matches their SPIFFE IDs instead. Other pods with the same identity get
//     the same result, so give workloads with different permissions different service accounts.
//   - A service with the tag kuma.io/zone is reached through the egress of the cluster that the tag names. The client
//     must be able to reach that egress's pods. Without an egress, only clients in that cluster reach it.
//
// The egress applies a changed permission to the next HTTP request, also on a pooled connection. If a source selects by
// labels or a zone, a change to the matching pods changes the egress's configuration. The egress then drains its open
// connections to that service, unless it is an HTTP service whose denials get 403.
//
// # MeshTrafficPermission
//
// The clients' proxies and the egress both enforce it. Its fields have these meanings:
//
//   - targetRef selects the external services. Mesh, the default, selects all. MeshService, MeshSubset and
//     MeshServiceSubset select by tags. Dataplane selects all if it matches the egress.
//   - The rules of all policies for a service are merged. deny wins over allowWithShadowDeny and allow.
//   - spiffeID is Exact or Prefix. In deny, a prefix may end anywhere, as in Kuma. In an allow, it must end with a
//     whole path segment: /ns/prod does not match /ns/production.
//   - sni is Exact, with the value SERVICE.mesh or EXTERNALSERVICE.external.mesh. Without a spiffeID beside it, it
//     allows every local identity, or in deny denies everyone.
//   - The older field "from" selects clients by tags, and gives each entry an action such as Allow or Deny.
//   - The label "kuma.io/effect: shadow" makes the policy a dry run without effect. As in Kuma, other kinds ignore it.
//
// Chancery first checks the deny entries of rules, then from, and then the allows of rules. If several from entries
// match a client, the entry of the most specific policy decides. Ties go to a policy with kuma.io/origin: zone, then to
// the smallest display name, then to the last entry in the policy.
//
// # Invalid and unsupported objects
//
// An invalid object has a mistake, such as an unknown field. An invalid ExternalService without a valid version is
// closed even in report mode. An unsupported object is valid in Kuma, and its new version applies at once, as follows.
//
// Clients cannot reach an ExternalService, and "chancery policy check" fails, if it has a certificate or key from an
// unsupported source, a clientCert without its key, or a colon in its tag kuma.io/service.
//
// An entry of "from" that allows matches no client if its targetRef has proxyTypes, or is a MeshService with namespace,
// labels or sectionName. An entry that denies ignores proxyTypes. With those fields of a MeshService, it also matches
// the pods of the Service with that name.
//
// In the following cases, a permission allows no client. A MeshTrafficPermission's denials still apply, and it still
// replaces the TrafficPermissions for its target.
//
//   - Its targetRef is a MeshService with namespace, labels or sectionName. Of labels, only kuma.io/display-name
//     selects a service.
//   - Its targetRef is a Dataplane whose sectionName is not the egress's port, or that uses the labels kuma.io/zone,
//     origin, env or proxy-type.
//   - It is in the universal format, and its label kuma.io/policy-role is not system, which marks the operator's
//     policies.
//   - The labels "kuma.io/origin: zone" and kuma.io/zone confine it to one zone. This applies on a server with several
//     clusters, and in a file if the label names another zone.
//   - A different permission has the same name, in a file or cluster that the server reads earlier, or in the client's
//     own cluster.
//
// # Warnings about Kuma's other settings
//
// Chancery enforces none of the following. It warns about a Mesh's passthrough, zoneEgress,
// defaultForbidMeshExternalServiceAccess, mtls and constraints, and about MeshPassthrough, MeshExternalService,
// MeshTLS, MeshRateLimit and RateLimit, in files and in clusters. Only in files, it warns about MeshIdentity,
// MeshTrust, MeshProxyPatch, ProxyTemplate, and a Dataplane's reachableServices and reachableBackends.
//
// It warns about a permission that matches no external service, and at admission about a denial for the whole mesh. It
// does not warn about MeshCircuitBreaker, CircuitBreaker, ContainerPatch, the values of Kuma's chart or Kuma's
// annotations on pods.
package kuma
