// Package signer decides on and signs Kubernetes certificate requests: PodCertificateRequests, whose pod the API server
// has verified, and approved CertificateSigningRequests from requesters listed in the config, such as istiod as a
// registration authority. The Controller watches the objects and writes their status, and the Service connects both to
// the server. The config group is `signing`.
//
// These certificates take the same path as all others (package csr/signing), subject to revocations and taints.
// The ledger counts each until it expires, because its holder acknowledges nothing.
//
// A refusal is final only if the request can never succeed. Transient errors are not written to the request, because
// Denied and Failed are terminal conditions.
//
// Package csr/certmanager runs a Controller with a [Kind] of its own.
//
// # Pod certificates
//
// The identity is the pod's service account, as attested by NodeRestriction. A certificate's lifetime is the shortest
// of the request's maxExpirationSeconds, the signer's lifetime, the profile's limit, and the time until the chain
// expires. Kubernetes requires at least an hour, so the server signs no pod certificates in its issuer's last hour.
//
// The kubelet updates projected files minutes late. A rotation therefore waits until the new root is published
// everywhere, then gives readers time to load it, and then waits for the pod certificates to expire, unless an admin
// overrides the gate consumers.
//
// # CertificateSigningRequests
//
// The server signs a request only if:
//
//   - it is approved, and comes from a user in requesters;
//   - it names exactly one SPIFFE ID, which matches that user's ids, and has no other name;
//   - during a migration, that ID is in the trust domain that the migration's plan assigns to it;
//   - its usages are among digital signature, key encipherment, server auth and client auth.
//
// A workload cannot use an SVID from this signer to renew over mTLS.
//
// Instead of K8S_SIGNER, istiod can have CERT_SIGNER_DOMAIN and a cert signer, which together form the signer name.
// Istio takes the root from external-ca-cert, from its mesh config, or from the end of the chain (includeRoot).
package signer
