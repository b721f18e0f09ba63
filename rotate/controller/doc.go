// Package controller runs rotations. On the leader it starts those that a policy or plugged-in files call for, creates
// successors, and applies the steps that package rotate/phases decides. Any replica accepts admin commands. Package
// rotate/planner has the checks, plans and estimates.
//
// Manager runs the loop. In each pass, replacer follows the config, autoStarter starts a rotation that is due,
// filesFollower follows the plugged-in files, and stepper applies the next step. Starter, Commands and Rollbacks serve
// admins.
//
// Every step is written to the audit log first (invariant 10).
//
// # Automatic steps
//
// The leader rotates the issuer halfway through its lifetime. Such a rotation keeps the old issuer to sign its CRL, and
// also waits at the gate readers.
//
// If the old issuer cannot go on signing, the server overrides the gates of distribute by itself. It records such an
// override under the name `policy`. This happens in two cases:
//
//   - The old issuer is about to expire: its remaining time is less than `profile.maxTTL`, and also less than a sixth
//     of its lifetime. This applies in an issuer rotation, and under an external root.
//   - The files of a plugged-in issuer were replaced, and no replica has the old key. Several replicas first wait two
//     minutes for it.
//
// The gate stragglers also passes when the lost server returns with its disk, and omits the servers from before a
// recovery. An override of it ends the gate wait for that server too. If the new root has the old root's key, the gate
// wait holds until the earlier certificates have expired.
//
// The gate chain appears only when it fails. If the new issuer arrives only during the rotation, that gate makes the
// checks that the plan would have made. `--force` overrides it too, and a rotation for a compromised key starts despite
// those checks.
//
// # Gaps in crl.pem
//
// A program that checks crl.pem needs the CRL of every CA in its peer's chain. While any consumer writes files, a
// planned change of the chain must not open a gap in a file that has none:
//
//   - `rotate start`, `trust migrate start` and `rotation.replace` refuse, unless they are forced.
//   - A rotation that starts by itself, or whose intermediates become known only later, waits at the gate chain. So
//     does a cluster's, which its parent's `--force` does not override.
//   - An issuer that arrives outside a rotation stays prepared, and the finding chain.unsupported says why.
//
// Each wait ends when the old issuer is about to expire, as above. Under a generated root, it ends three times
// `profile.maxTTL` before that root expires. A rollback, an undo and a rotation for a compromised key never wait.
//
// An entry of `siblings` is used only while all of its CRLs verify. So an entry with the CRLs of both roots does not
// close the gap: it would be dropped together with the old root. The gate judges by the leader's config.
//
// # Programs that poll their files
//
// An agent may renew when a third of the lifetime is left, so a program that survives renewals reads its files at least
// that often. Unless `rotation.readers` is set, the gate readers gives it a third of `profile.defaultTTL`, counted from
// when the last unconfirmed files were written. A program whose SVID has a longer lifetime of its own, and that polls
// more rarely, needs that setting. A rollback waits too. An undo is as urgent as `--now`.
//
// An issuer that arrives outside a rotation waits as long for its CRL to be read, unless the active one is about to
// expire. The CAs of a fleet do not see each other's files, so their automatic changes of the issuer always wait. A
// sibling's new issuer does not wait for this CA's files.
//
// No wait takes more than a sixth of the time that either issuer, or a certificate above it, has left. While there are
// such files, the automatic override for an expiring issuer waits for half of that time.
//
// # Pauses
//
// Only failures that begin after the rotation's start count. Scanners, and peers that never worked, cause no pause.
// Failures never pause a rollback or the phase retire. A rotation for a compromised key neither pauses nor waits for a
// probe, and `chancery status` only reports its failures.
//
// A resume accepts the failures that still last. A root rotation does not resume by itself, because the failures may
// have stopped only because the traffic has. Any rotation resumes when the old issuer is about to expire.
//
// Pauses have these limits:
//
//   - Under TLS 1.3, Envoy does not report that a peer has rejected its certificate. The agent counts closed
//     connections instead, from the moment that the caller's SVID changes its root. A TCP health check that only
//     connects hides these failures.
//   - When one cluster of a fleet pauses, the other clusters enter no further phase. But if their new issuers already
//     sign, they keep moving their identities.
//   - A pause cannot hold identities if the new root keeps the issuer's key.
//   - While failures pause a migration, the subjects of JWT-SVIDs are not held in the old trust domain.
//
// # Rollback and undo
//
// A rollback never returns to a tainted key. In issue, activate or reissue, the predecessor signs again, and agents
// replace the SVIDs that have moved at once, unless new plugged-in files started the rotation. A second rollback in
// these phases goes forward again at the original pace, unless only a share or some namespaces had moved.
//
// An undo cannot itself be undone, and an issuer rotation has none. A compromise taints the kept root, because its key
// or its issuer's was stored beside the stolen one. Once the kept keys are deleted, a generated root cannot return.
//
// # A compromised key
//
// Under a generated root, a stolen issuer needs the same rotation as a stolen root. Such a rotation cannot have a
// share. Repeating the command also taints the JWT keys that were created in between. The tainted root and issuer keep
// signing until the successor is active. Agents then replace their SVIDs as fast as the server can sign, or as
// `rotation.reissueRate` allows, and new pods are served first. A tainted certificate is not accepted as a credential.
//
// The server never again accepts a tainted key in a root, an issuer or a chain, even in a certificate with another
// name. It also refuses the root above a tainted issuer, until you readmit that root.
//
// While the rotation waits for an issuer under an external new root, an import or a parent can renew the old issuer,
// but only after a third of that issuer's lifetime has passed.
//
// Without a deadline, the leader skips the absent consumers ten minutes after the start, or after the taint if a
// planned rotation has turned into this one. It records that skip under the name `policy`, and each replica names its
// absent consumers in the audit log. Package rotate/evidence says who is absent. A cluster is absent once it has not
// reported for ten minutes, unless it waits for a new join token. Each cluster counts the time for its own consumers
// from the start of its own rotation. Lost replicas count as absent a minute after they were declared dead, if they
// served only agents. Live replicas, siblings, SPIRE, downstream servers that do not follow, and the gate readers still
// hold the rotation.
//
// The deadline can be up to 7 days ahead, and has no effect while the rotation is paused. So that healthy workloads
// lose no request, replicas and connected agents still get a grace period of 30 seconds in each of distribute, activate
// and reissue. Consumers that are not connected get 3 seconds. The phase reissue waits one more second for every 600
// SVIDs on a server, or longer if `rotation.reissueRate` or a KMS allows fewer each second. A fleet has one grace
// period for all phases.
//
// A rotation that is already running ends with the outcome "preempted", and the keys that it created are replaced too.
// A migration keeps its new trust domain only if it had reached the phase activate. You can keep that rotation's new
// root by naming it with `--new-root`, for example if you have already replaced the plugged-in files. Only the
// predecessor is then tainted. The server refuses this for a root that it generated, because that root's key is stored
// beside the stolen one.
//
// The thief of a key can use every certificate that exists for that key. `rotate start --reason compromised` therefore
// refuses a new root that has certified the stolen issuer or root. The server knows only the certificates that it has
// stored, so the admin must check the CA's records for others.
//
// # The gate verifiers
//
// The gate considers only the features that the new chain adds to the old one. A consumer that first connects after
// distribute holds the rotation in issue or reissue, so that a rollback stays possible. If that consumer rejects the
// new chain, its connections fail meanwhile.
//
// After a deadline, the gate stops waiting for unknown programs. It keeps waiting for those that are known to reject
// the new chain, because they would never recover. The admin must override it, or start the rotation again with other
// algorithms.
//
// # Cross-certificates
//
// `rotation.crossSign` must have the same value on every server, and does not affect a certificate that already exists.
// The plan says whether a rotation will create a cross-certificate. It creates none in these cases:
//
//   - The rotation is a migration, a rollback, or for a compromised key.
//   - The server does not have the keys of both roots, or one of them is an ML-DSA key.
//   - The old root has a path length below 2, or expires within `profile.maxTTL` or a day.
//   - The old root's key cannot sign, and you start the rotation with `--force`. Without that flag, the rotation waits
//     for the key.
//
// `stop` and `resume` also work while a rotation runs, from the phase distribute on. The CA may then have two
// cross-certificates: one for the new root, and one for the old root from the previous rotation.
//
//   - `stop` stops serving both.
//   - `resume` serves the new root's certificate. It serves the old root's too, but only if you stopped that one during
//     this rotation.
//   - While the new root has no cross-certificate, `resume` serves that of the active root.
//
// A program whose user agent is grpc-java is only suspected of using java-spiffe, so no rotation waits for it. One that
// declares java-spiffe holds a root rotation at the gate verifiers until the certificate is stopped. If SVIDs already
// carry it, the gate gives agents another minute to replace them. Each CA names only its own programs, so each cluster
// of a fleet reports its own.
//
// Clients of Istio's API get the cross-certificate late, from the phase retire on. A program with only the old root
// rejects them for one renewal period before that. The delay is needed because Istio's agent appends all roots to its
// chain, and GnuTLS refuses a chain that has both a cross-certificate and its signer.
//
// An SVID carries at most one cross-certificate, because GnuTLS refuses two in a row. So a program that is two roots
// behind is not covered. The CA stops serving the certificate one `profile.maxTTL` before the old root expires, and at
// least a day before. The finding cross.ending appears 30 days before that expiry. A commit deletes the old root's key,
// but does not affect the certificate.
//
// While the certificate is served, `rotate start` refuses if a probe shows that a program needs it. An automatic
// rotation by `rotation.rootMaxAge` waits for such a program too, unless the certificate was never served. A program
// that only seems not to have read its files causes just a warning. Linkerd's proxies that still trust the old root
// hold up the next rotation, and `stop` then needs `--force`.
//
// Once a cross-certificate exists, Chancery assumes that anyone may have a copy, even if it was never served. With that
// copy, every key under the new root verifies against the old root. Neither `stop` nor a rollback changes that. The CA
// therefore keeps a record of its last 64 cross-certificates, and uses it in three situations.
//
// After a rollback, SVIDs under the abandoned root still verify. Their issuers keep publishing CRLs, so you can still
// revoke them. If one of the abandoned keys is stolen, declare a compromise, which replaces the old root too.
//
// After a compromise, SVIDs stop carrying the certificate. Each root that has cross-signed the stolen one is tainted
// too, which marks it as compromised for good. The command and the finding `cross.compromised` name the programs that
// may still trust such a root. After the rotation, the finding stays only for programs that are known to keep their
// roots, so check the others yourself.
//
// After a restore, the CA still has the records, unless the store was lost too. If the backup is from before the
// rotation, the CA loses the new root. That root's SVIDs stay valid until they expire, and no CRL can list them. To
// invalidate them sooner, rotate the root again.
//
// # A new root for the same issuer key
//
// The admin has the new root certify the issuer's key, and supplies that certificate in the plugged-in files or by an
// import, which needs no request. The key keeps its CRL, so earlier revocations stay in effect.
//
// Workloads report only which issuer key signed their SVID, so the server cannot tell which of them still have the old
// chain. The gate `wait` therefore keeps the old root until every certificate from before the phase activate has
// expired.
//
// That takes a little more than the longest lifetime that any client has requested. `--now` does not shorten the wait,
// and you cannot override it. There is no such wait if the new root signed the issuer's first certificate itself.
//
// A migration needs a new issuer key, and so does a rotation that starts with a share.
//
// # Migrations
//
// The new name cannot have leading, trailing or doubled dots, and cannot be the domain of another CA in the same state.
// A domain that this CA had earlier may be reused, and gets a new root. To migrate to new files in the same directory,
// the admin starts with `--new-root FILE`, and then replaces the files.
//
// The status marks prepare and distribute as "accept both domains", and activate and reissue as "NEW only". The phase
// issue ends when the share is 100 and each ztunnel has moved. The gate tokens takes the longest token lifetime, even
// with `--now`. If the server has policies or secure naming, the gate `readers` holds the first phase for at least 7
// seconds, so that proxies get rules for NEW before they meet it. No gate checks that they have. For proxies that need
// longer, set `rotation.readers`.
//
// During a migration, Envoy's ROOTCA and `service:` contexts and written files have the roots of both domains, and the
// Workload API has a bundle for each. Go code that compares IDs can use trust.Aliases to accept both. The share decides
// the domain of an Istio agent's certificate, whichever domain its CSR names. The servers' own ID changes in the phase
// activate, but clients without an agent see the old ID until retire.
//
// Decisions of policies for federated identities stay the same. So do those for `trustDomainAliases`, which apply as in
// Istio: to exact trust domains, and to principals of the form DOMAIN/ns/NAMESPACE/sa/ACCOUNT. The plan checks the
// objects that the asked server has at that time, and the sizes of its own agents' policy sets.
//
// `chancery trust migrate status` lists the remaining uses of OLD: consumers that present it, SDS names and naming
// rules, the first 20 policies, and federated domains. In the phase issue, the list of consumers may be 5 minutes old.
//
// If only some identities had moved, a rollback cannot be reversed: it must finish before the migration starts again. A
// rollback also switches back the ztunnels that Chancery configures. A compromise also ends a migration, and so does
// the restore of an earlier backup. If certificates were issued in the domain that the CA gives up, policies and agents
// that name it keep working.
//
// Afterwards, replicas may differ in `trustDomain`, and keep updating the roots in Kubernetes. The issuance logs keep
// their origins, which name the CA's first trust domain. An Envoy that still requests an SDS secret by its ID in the
// old domain gets the workload's identity in the new one.
package controller
