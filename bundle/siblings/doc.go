// Package siblings coordinates CAs that share a root but have no common parent Chancery.
//
// Once Envoy has any CRL, it refuses every leaf whose issuer has none. This package collects the CRLs of the other CAs
// and selects what proxies get. A CA that cannot have CRLs turns them off. One that is lost does not: only its own
// leaves are refused.
//
// Each sibling runs its own rotations, and serves a Report with its CRLs. From the reports, this package tells when a
// new root or issuer may sign, and when an old root may be removed.
//
// # Held revocations
//
// Under an external root, nothing shows which other CAs exist. A selection is Undeclared until the config has siblings,
// even an empty list, and also while the adopted file names a CA without a usable CRL. A revocation that is stored
// while such a CA's proxies have no CRLs is marked as held (package document). Its entries go to files and to siblings,
// but turn on no proxy's CRLs. Each replica decides that from its config and from the stored state.
//
// Any entry without the mark turns them on, and they then list the held entries too. So CRLs that proxies already have
// are never withdrawn: not after an upgrade from a release without the mark, and not when a rotation brings an external
// root. Such a release ignores the mark, so a rollback enforces the held revocations.
//
// A parent that would hold back tells the clusters that follow it. Their selections are then Undeclared too, and they
// hold back their own revocations until the parent's config has siblings.
//
// # Reports
//
// Every server polls each sibling once a second. It accepts any server certificate under the root, and verifies each
// CRL's signature. A report has no signature.
//
// Anyone who can reach a server can read its report, but without the names of pods, machines and replicas. Only a
// caller with a server's certificate under the root gets those names.
//
// A report is about two seconds old. An abort or a rollback within two seconds after a sibling has entered its next
// phase is therefore not refused. The finding sibling.other-root then reports the result.
//
// # What waits for a sibling
//
// A new issuer signs only after every replica of every sibling has sent its CRL to the connected agents. While
// something is revoked, it also waits for disconnected agents, until they return or their certificates expire. It stops
// waiting shortly before the old issuer expires.
//
// A root rotation waits for a lost sibling until that sibling's issuers expire. Meanwhile the sibling's last CRLs keep
// its revocations in effect, but a replica that starts on a new disk does not have them.
//
// A sibling that is declared with files or noCRL sends no report. A root rotation waits for an override in the phases
// distribute and reissue, unless the files hold only the CRLs of roots and of this CA's own chain. A new issuer never
// waits for such a sibling.
//
// # A second CA in ca-crl.pem moves to Chancery
//
// Suppose that Chancery has adopted the CA of cluster east, and that its ca-crl.pem has the CRL and the certificate of
// west's istiod. When a second Chancery adopts west's CA, that CA's CRL numbers start again, and east's agents refuse a
// lower number than they have. So proceed in this order:
//
//  1. In east, remove west's certificate from ca-crl.pem. East can then no longer verify west's old CRL, and withdraws
//     it. East reports crl.file until step 3.
//  2. In west, install Chancery.
//  3. In both clusters, list both installations in siblings (docs/operate/revocation.md#other-chancerys).
//  4. In west, run `chancery revoke SERIAL` for each entry of the old CRL. Then remove that CRL from east's file.
package siblings
