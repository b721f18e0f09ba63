// Package publish publishes roots, CRLs and istiod's certificate in a Kubernetes cluster, for readers that cannot
// acknowledge them. The config group is `publishing`.
//
// Only the authority's own roots are published, those of both domains during a migration. Readers use one flat pool, in
// which a federated domain's root could issue local identities. An empty set is never published: readers would trust
// nobody or, with an empty file, anybody.
//
// The Publisher decides on the contents. Its Writer maintains two ClusterTrustBundles, and ConfigMaps in each selected
// namespace. It is level-triggered, retries failures indefinitely with backoff, and runs only on the leader.
//
// Writes use server-side apply under their own field manager, which preserves other keys, labels and annotations.
// Modified fields are restored. Fields that another manager owned first are reported, and taken over only if the config
// says so. A manager that keeps overwriting a key (three times in ten minutes) is reported and left alone, because two
// publishers fighting is worse for readers than either.
//
// Objects are never deleted, since their readers would be left without roots.
//
// # Objects
//
// A ClusterTrustBundle is written as v1, or else as v1beta1. The ConfigMap istio-ca-root-cert has root-cert.pem, and is
// written with configMaps.istio or publishing.istio. A deleted object is restored.
//
// # Other writers
//
//   - If another field manager wrote an object first, Chancery does not change it, and reports publishing.failing. A
//     rotation waits for that object only if it is the live ClusterTrustBundle, one of Istio's under publishing.istio,
//     or a ConfigMap that Chancery itself reads. The finding says which objects hold a gate.
//   - Chancery itself reads chancery-roots in the namespaces of nodeAgents, except ztunnel's, and with kubernetesAdmins
//     in the servers' namespace. If such a copy lacks a root, it holds the gate readers, even if namespaceSelector
//     excludes it. New agents or kubectl chancery could otherwise not connect after the rotation.
//   - Chancery also reports a namespace in which a quota or an admission policy refuses the ConfigMap. A rotation waits
//     for that namespace only if the server has seen roots in the ConfigMap there since it started.
//   - Two CAs in one cluster need different fieldManager values, and different names or namespaces.
//
// The default field manager is chancery-TRUSTDOMAIN. When you change trustDomain after a migration, the servers take
// over the objects that they wrote under another name. They recognize those by the CA pin, or else by the manager's
// name together with the roots. So they leave alone the objects of another CA that has the old trust domain. If you set
// or change fieldManager, they take over nothing: set publishing.force until status has no finding.
//
// # Istio's objects
//
// With publishing.istio, the leader keeps three objects current. The Secret istiod-tls has istiod's key and
// certificate, for xDS and webhooks. The ConfigMap istio-ca-root-cert has the roots: proxies verify istiod and Chancery
// with them, and istiod copies them to its webhooks' caBundle. The ConfigMap istio-ca-crl has CRLs, or an empty file. A
// CRL reaches a proxy when the kubelet updates its volume.
//
// A namespaceSelector limits which namespaces get the ConfigMaps. The namespaces of istiod and ztunnel, and those
// labeled for injection or ambient mode, are always included. Those of gateways are not.
//
// Unless publishing.force is set, the server reports publishing.failing in these cases, and does not write:
//
//   - either ConfigMap, if an istiod pod lacks ENABLE_CA_SERVER=false in its env;
//   - istio-ca-root-cert, if it has an unexpired root that Chancery lacks;
//   - the Secret, if the roots in istio-ca-root-cert would not verify istiod's new certificate;
//   - the Secret, if another controller, such as cert-manager, owns it.
//
// When the old root is retired, one renewal of each proxy may fail, after which the proxy reads the roots again. If
// several proxies reach the server from one address, the status shows agent.rejects-ca for 90 seconds. Istio's proxies
// verify the server by its host name, not by its SPIFFE ID.
//
// # CRLs for Istio's sidecars
//
// pilot-agent adds the CRLs to every set of roots that it serves, also to those for outside hosts, whose CAs have no
// CRL there. So sidecars get CRLs only if the admin chose that: with sidecarCRLs, or by adopting a ca-crl.pem.
//
// Once a sidecar has any CRL, it requires one from every CA in a peer's chain, including the root. A CA that has its
// root's key signs the root's CRL, and passes it to its clusters and siblings. Under an external root, it comes from
// ca-crl.pem or from the files of a sibling. Sidecars get an empty file if a known CA has no CRL, or if a CRL is about
// to expire.
//
// While sidecars have CRLs, a new issuer of any of these CAs does not sign until kubelets have delivered its CRL in
// every cluster. That takes three minutes by default.
//
// With sidecarCRLs, the admin vouches for the CAs that Chancery cannot see. With only a ca-crl.pem, sidecars get CRLs
// while something is revoked, and Chancery withdraws them whenever an issuer may be unknown: the file has a gap, a
// sibling or a cluster does not report its issuers, or the parent cannot be reached or has siblings.
//
// Sidecars reject healthy peers if a new issuer signs before its CRL has arrived. That happens if an admin overrides a
// gate, if the old issuer is about to expire, or if a server with issuer.forgetKey restarts after its plugged-in files
// were replaced.
package publish
