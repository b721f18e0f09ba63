// Package backup reads state exports, compares the states of one CA, and computes the document that a restore stores.
// `state import` and the chart's restore and backup share it.
//
// The table in table.go says what a restore and the recovery from a theft do with each stored field.
//
// Versions do not order states, because a restore gives an old state a version above all others. Compare uses their
// ancestry instead. The ancestry in a document is incomplete, so Merge keeps taints, revocations and recorded evictions
// whatever Compare returns.
//
// A restore starts a new epoch of versions, so that no high-water mark takes it for a rollback. The chart's hook cannot
// read the marks of surviving volumes and agents. It therefore derives the epoch from the clock, and declares every
// replica dead until that replica returns. An eviction is recorded as a used token.
//
// # What a restore keeps
//
// The stored state is the one that the store still holds at the time of a restore. If the store is empty and a server
// still runs on the same host, `state import` uses that server's copy as the stored state. The backup replaces the
// stored state, but these later changes are carried over. Without a stored state they are lost, and the admin must act:
//   - Revocations, and evictions with their block on enrolling again. The admin repeats them.
//   - Replicas that were forgotten or replaced. The admin runs `replica forget` again.
//   - The rotation of a compromised root or issuer, and a recovery from a theft. The stolen keys are in use again until
//     the admin restores a later backup, or repeats the rotation or the recovery.
//   - A rotation of the bundle key. Clients reject the CA until they get its pin. The chart's agents return to the
//     restored key by themselves, because their pin changes. A client that was configured with the restored key's pin
//     all along sees no change and keeps rejecting the key, until `state recover` creates a new one.
//   - A new recovery key. Clients still know it and ignore any other, which the finding recovery-key.differs reports.
//     The admin runs `recovery-key create` with the same file.
//   - The taint of a JWT key. The admin taints the key again.
//   - A newer bundle of a federated trust domain that the backup already has. The admin imports it again, unless the
//     server fetches it from an endpoint.
//   - The record of a cross-certificate, or that it is no longer served, and the last CRL of a plugged-in issuer.
//   - At a parent, that an added cluster has joined or was replaced, and the record of a downstream CA's issuer. Also
//     `downstream forget` of a cluster that follows, and the end of sharing JWT keys or bundles, which the admin
//     repeats.
//   - In a cluster, the record that the parent's bundle key was stolen.
//
// A restore over a stored state does not bring back keys that were declared stolen. If the backup has a compromised
// key, or another key from before the compromise, the restore uses the stored roots, issuers and JWT keys. After a
// recovery from a theft it uses the stored keys. If that recovery had no recovery key, the restore is refused, because
// it would bring back the stolen bundle key. With an empty store, `state import` looks for a compromise in this
// server's audit log, and marks the key as compromised so that status reports it.
//
// # What a restore always loses
//
// These changes after the backup are lost even with a stored state:
//   - Enrollments. The servers refuse those machines, and their agents withdraw their SVIDs. Each replica lists at most
//     20 of their names in the finding machine.unknown, and only for 30 days after the restore.
//   - Registrations that were created, updated or deleted.
//   - `chancery restore` of an identity, which is therefore revoked again.
//   - A migration. Every identity gets its old name back. If the stored state or this server's audit log has the
//     migration, the bundle endpoint serves an empty bundle for the new trust domain. Otherwise federated peers must
//     remove that domain themselves.
//   - New issuers. A caller with a certificate from such an issuer must authenticate with a token instead, and an admin
//     needs a new certificate from the admin socket.
//   - Any other new root, JWT key or federated bundle, the record of an admin certificate, and a pending request for an
//     issuer.
//
// Every restore also drops unused join tokens, the times at which machines were last seen, a rotation of the bundle key
// that is still waiting, and the old root that was kept for an undo, even if the backup has them.
//
// The stored state remembers the evictions of the last 400 days, at least the last 54 rotations of compromised keys,
// and 32 tainted JWT keys. An older backup can bring back an evicted machine or a compromised key. A machine may be in
// the backup but missing from the stored state, without a record of an eviction. It counts as evicted only if the
// stored state is a later version of the state in the backup.
//
// # The report
//
// Besides comparing the two states, `state import` searches this server's audit log for changes that the store no
// longer has. That part of the report can be inexact, because the log includes commands that failed, and lacks those
// that other replicas served. A dry run on another replica searches that replica's log. The chart's restore reads no
// audit log.
//
// An import into SQLite warns that the config may be outdated only if the export lists several servers.
//
// # The version of an import
//
// On a new machine, an import cannot know the earlier versions, so it derives one from the current minute. That version
// can be too low if the clock is behind, if the clock was ahead during an earlier restore that came after this backup,
// or if two restores fall into the same minute. A server then reports that it has seen a higher version, or agents
// reject a CRL's number or a bundle's generation. The flag --above corrects that.
//
// An import checks that no replica is running. It overlooks one whose clock differs from its own by over 90 s, unless
// that replica is the leader or runs on the same host.
//
// If the stored and the imported machines and registrations together exceed about 90 MiB, the import needs an empty
// store.
//
// A command that runs as root gives the files that it creates in the state to the owner of the state directory.
//
// # Recovery from a theft
//
// `state recover` replaces the sealing key, the bundle key, the JWT keys and every issuance log. It invalidates all
// admin certificates and unused join tokens, and taints the root and the issuer. The new bundle key is stored in the
// state, even if the old one was in a key store. A server that has not been given the new sealing key closes its port.
//
// Each server moves its old issuance log to DIR.before-TIME. Revoked certificates stay on the CRLs, unless both the
// store and the log were lost.
//
// With federated peers, the deadline in the report includes one bundleEndpoint.refreshHint, so that they can fetch the
// new root. Peers fetch anonymously, so status lists them as unknown for five refresh hints after the rotation, or for
// a day if the CA has no bundle endpoint.
package backup
