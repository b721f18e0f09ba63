// Package publishing validates the config group `publishing` and connects the publisher of roots, CRLs and istiod's
// certificate to the server.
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
// Once a sidecar has any CRL, it requires a CRL from every CA in a peer's chain, including the root. It rejects the
// peer if one is missing. Chancery therefore gives sidecars either a complete set of CRLs or an empty file. The file is
// also empty while nothing is revoked.
//
// Whether the set can be complete depends on how the CAs are arranged:
//
//   - One CA that has its root's key, as after init, signs the root's CRL itself.
//   - A parent signs it for the servers that follow it, so sidecars get CRLs in every cluster.
//   - Siblings get it from the one that has the root's key, or from a supplied file under an external root. All must
//     declare each other with the key server.
//   - A CA whose ca-crl.pem covers all others uses that file, once siblings is set. Until then, the status reports
//     crl.file if the file revokes something.
//   - One CA under an external root needs a supplied file and sidecarCRLs, because unknown CAs may share the root.
//   - A CA beside SPIRE, beside a sibling with noCRL, or with an undeclared downstream server gives sidecars no CRLs.
//
// While sidecars have CRLs, a new issuer of any of these CAs does not sign until kubelets have delivered its CRL in
// every cluster. That takes three minutes by default.
//
// If the CRLs would make sidecars reject a healthy peer, Chancery withdraws them. Sidecars then accept revoked
// certificates. Other kinds of proxy keep their CRLs. Chancery withdraws the CRLs in these cases:
//
//  1. A downstream server cannot reach its parent, and reports parent.unfollowed. This affects only the sidecars of
//     that server.
//  2. A cluster or sibling has no current CRL, or this CA cannot tell whether it has replaced its issuer.
//  3. A sibling sends no report, does not list this CA in its siblings, or knows a CA that this one does not know.
//  4. The parent has siblings. This affects only the sidecars of its downstream servers.
//  5. A CRL is about to expire.
//
// If you set istio.sidecarCRLs=true, sidecars keep their CRLs in cases 1 to 4. They then reject the workloads of every
// issuer whose CRL is missing.
//
// Sidecars reject healthy peers if a new issuer signs before its CRL has arrived. That happens if an admin overrides a
// gate, if the old issuer is about to expire, or if a server with issuer.forgetKey restarts after its plugged-in files
// were replaced.
package publish
