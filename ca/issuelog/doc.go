// Package issuelog implements the issuance log: an append-only Merkle tree of every intent to sign and every
// certificate, with signed checkpoints, in a local directory in the C2SP tlog-tiles layout. docs/operate/log.md
// describes its use.
//
// Write appends entries to a journal, as part of the audit log's group commit. Once a second the journal is moved into
// the tree and a checkpoint is signed. Open recovers from a crash with the same code, so a process crash loses no
// confirmed entry. A machine crash can lose the last second or two, whose intents are in the audit log.
//
// Only Create creates a log. Open fails if the tiles do not match the checkpoint, or if a journal is corrupt anywhere
// but at its end. If a reboot explains the corruption, the entries before it are kept and the journal is saved as
// journal.N.lost.
//
// # Files
//
// The tree has RFC 6962 hashes, and golang.org/x/mod/sumdb/tlog and note can verify it.
//
//   - checkpoint has the origin (TRUST_DOMAIN/chancery/log/LOG_ID), the size, the root hash and the signature. It is
//     replaced at most once a second.
//   - tile/L/N has 256 hashes, and tile/entries/N has 256 length-prefixed entries. The suffix .p/W marks a partial
//     tile, and .zst a compressed one.
//   - checkpoints/ has one checkpoint a day, with consistency proofs. Any other checkpoint that is copied there also
//     stays verifiable.
//   - pruned is the signed list of what retention has deleted.
//   - expiries is a signed index of when each bundle's certificates expire, and of whether it has renewals by
//     certificate, so that a revocation skips old bundles. It appears with the 64th bundle. If it is missing or
//     damaged, the server searches everything until it has rebuilt it.
//   - revocations has signed notes of where each revocation falls in this log, which correct a wrong clock.
//   - log.pub and log.key are the checkpoint key pair.
//   - journal.0 and journal.1 have the entries that are not yet in the tree.
//   - log.lock is the writer's lock, with the boot ID.
//
// A copy of a live log takes checkpoint first, and must start again if a partial tile disappears meanwhile.
//
// # Entries
//
// Entries are JSON, with time, serial, spiffe_id and the fields of their event:
//
//   - An intent has profile, issuer, not_after, key_type, tbs_sha256, clamped and requester. The requester has remote,
//     method, user, spiffe_id, cluster, namespace, service_account, pod, pod_uid, node, and credential_id as in the
//     Kubernetes audit log. For a renewal by certificate, credential_id is serial=HEX, and detail starts with the
//     ca.Ancestry.
//   - An issued entry has cert_sha256, and the certificate as base64 DER.
//   - A failed entry has reason and detail.
//
// # Retention
//
// The hashes that prove any earlier checkpoint take 64 bytes per certificate. With the default logs.maxDiskPercent of
// 80, the server starts to delete early at 75% of the disk, and stops at 70%. It deletes nothing early while the logs
// take less than a tenth of the disk. It deletes those hashes last; afterwards, only recent checkpoints and those in
// checkpoints/ can be verified.
//
// On a full disk, the server releases the file disk.reserve, of up to 16 MiB, for revocations, rotations and state
// exports. They can still fail if another process fills that space first.
package issuelog
