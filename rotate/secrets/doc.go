// Package secrets carries the certificates that cert-manager keeps in Secrets through root rotations and revocations.
//
// cert-manager changes a Secret's ca.crt only when it renews the certificate, and never looks at the CA. So the leader
// triggers a renewal whenever a Secret differs from what the CA would give it now. A root rotation thereby renews each
// Secret three times: for both roots in distribute, for the new leaf in reissue, and for the new root alone in retire.
// A share, a rollback, an abort, an undo and a restore need no rules of their own, because they only change what the CA
// would give. Nothing is stored, so a new leader continues where the Secrets are.
//
// The server reads no Secrets. It knows their contents from the requests that it has signed; see kube/certmanager.
//
// # The gate
//
// The gate secrets compares the same contents with the current phase. A certificate that is signed but not yet in its
// Secret counts too. So does a Secret with unknown contents, until a renewal has made them known. A cluster that
// cannot be read holds the gate. A caBundle only has to get the new root, because cainjector never removes one.
//
// # Owners
//
// A renewal waits for the owner's renewal window, and does not happen if the owner has disabled renewals. The gate then
// waits too, until an admin skips the Certificate. A stolen root and a revoked certificate overrule the owner.
//
// A tenant can stall its own Certificates, and forge their status. That must not keep a stolen root trusted. So once a
// rotation leaves absent consumers behind, it waits only for Secrets whose renewal is still to come or has just begun,
// and only while cert-manager makes progress. Each Secret gets that chance once in a phase, and one that was created
// during the phase gets none.
package secrets
