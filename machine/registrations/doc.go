// Package registrations manages the registrations, which give identities to the processes of machines. It implements
// their admin service, and tells csr which of them apply to a machine.
//
// # Registrations
//
// Only the path of a SPIFFE ID is stored, so registrations keep working after a migration. The path cannot be under
// /chancery. A registration names a machine, not one enrollment, so it can be created before the machine joins. After a
// deletion, servers refuse to renew its SVID.
//
// A registration has at most 16 selectors of 512 bytes each, and a hint of 1,024 bytes. One apply can change up to 9
// MiB of stored registrations, or 1.5 MiB with the kubernetes store. With --prune, an entry whose selectors differ
// counts as an update of a registration that would otherwise be deleted.
//
// # Audit records
//
// Each change is written to the audit log before it is stored. If the server then refuses it, a denied record follows.
// After any other error, a record with the words "not confirmed" follows, and the store may still have made the change.
package registrations
