// Package remote serves the admin API over mutual TLS. It authenticates the SVIDs that the config lists as admins and
// viewers, and issues certificates to people who have no agent.
//
// # Callers
//
// A caller's name in the audit log is its SPIFFE ID. On every call, the server checks the role, and that the
// certificate is not expired, revoked or from a compromised CA. For a local ID, the certificate must come from one of
// this CA's issuers, and must not have been issued for the token of a downstream cluster. The server does not learn of
// revocations in a federated admin's domain.
//
// An admin can issue a certificate for any listed person, which the audit log records. If a listed ID is that of a
// registration, root on each machine that the registration covers has its role.
//
// # Recorded certificates
//
// The holder of a certificate that the authority document records keeps its role until that certificate expires or is
// revoked, whatever happens to its issuer and root. The document records up to 256 unexpired certificates, and only the
// newest 8 of each identity. After a compromise, no certificate can be created until the new issuer signs.
//
// During a rotation, each command updates a credentials directory that `chancery admin-cert create` wrote. A recorded
// certificate's directory also catches up after a missed rotation, which needs bundle.pem.pin and admin-cert.txt.
// Copies of single files are not updated. A server replaces up to 100 certificates for each person, and then one a
// minute.
//
// The gate consumers waits for an admin's unrecorded certificate until it expires, or until its holder runs a command
// in each phase. After a compromise, a deadline ends that wait.
package remote
