// Package signers decides on and signs Kubernetes certificate requests: PodCertificateRequests, whose pod the API
// server has verified, and approved CertificateSigningRequests from requesters listed in the config, such as istiod as
// a registration authority. Package csr/signers/kube watches the objects and writes their status.
//
// These certificates take the same path as all others (Prepare, audit log, token, Issue), subject to revocations and
// taints. The ledger counts each until it expires, because its holder acknowledges nothing.
//
// A refusal is final only if the request can never succeed. Transient errors are not written to the request, because
// Denied and Failed are terminal conditions.
package signers
