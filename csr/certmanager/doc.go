// Package certmanager is the issuer for cert-manager's Certificates. On the leader, it decides on each approved
// CertificateRequest for the ClusterIssuer chancery, signs it through package csr/signing, and writes its status. The
// queue is that of package csr/signer, with a turn for each namespace. The config group is `certManager`.
//
// # Who asks
//
// cert-manager creates every request under its own account, and its approver approves whatever RBAC lets it. A tenant
// can also forge requests. So only the namespace identifies the requester, and everything else is untrusted.
//
// A request is signed only if a Certificate in its namespace is waiting for it, because a rotation could not renew any
// other. That Certificate gives the SPIFFE ID, and must be within the namespace's quota. Two rate limits stop loops of
// requests, which would grow the logs and the CRLs.
//
// # What it gets
//
// [dnsnames.Tenant] decides on DNS names. The subject has only a common name: the requested one if the namespace may
// have it, and otherwise the one derived from the ID. A certificate that is meant as another login is refused instead,
// because it would be useless. No request gets a CA certificate, an address, another URI, or a usage beyond TLS. The
// request's message names whatever was left out or shortened.
//
// # Answers
//
// cert-manager waits 1 to 32 hours after a failure. So a request fails only for its own content or for the rules in the
// config. Every other error leaves it pending, with the cause in its message, and it is tried again within 30 seconds.
// After a restart, which may have changed those rules, the leader has each such failure retried once.
package certmanager
