// Package phases is the state machine of CA rotations and trust domain migrations. Its phases, gates and admin commands
// are pure functions of the authority document, the evidence and the time. Package rotate/controller performs the side
// effects, and stores each step as one compare-and-swap, so a crash cannot leave half a step.
//
// # Invariants
//
//   - Publish before signing: every consumer has the successor's root and CRL before the successor signs a leaf
//     (invariant 4 in DESIGN.md). The one exception is a trial certificate, with which an agent probes a listener of
//     its own workload. It lasts for minutes, and its key never leaves the agent, so no other peer sees it.
//   - Expire before removing: a root leaves the bundle only when every leaf under it has been replaced or has expired
//     (invariant 5).
//   - A tainted authority is never reactivated, its key is in no successor, and its rotation cannot be aborted.
//   - At most one rotation runs at a time. Only a compromise preempts it.
//
// The first two ensure that every peer accepts every leaf in use.
//
// # Phases
//
//	prepare     the successor is created, or only its root is added if that is external
//	distribute  both are trusted, and the predecessor signs
//	issue       only in a migration or a partial rotation: each side signs for its share of the identities
//	activate    the replicas switch to the successor
//	reissue     the predecessor's leaves are replaced
//	retire      the old root is removed; an issuer rotation skips this
//
// A phase finishes when all of its gates pass at the same time. In every phase but retire, the successor gate requires
// a complete, untainted successor. A rollback swaps the two sides and returns to activate, so the same gates apply.
//
// [Next] and [Gates] begin with a phaseInput. Each gate is a small type, in a file gate_*.go, that takes from it what
// it needs. The gates read the status records through replicaStatus and phaseReports. failureRule, expiryRule and
// deadlineRule may pause the rotation or override its gates, and a transition begins the next phase.
//
// # Failures and undo
//
// A planned rotation pauses when a record reports a failure that began during it, or a restart that it needs has
// failed. If the successor has signed by then,
// the pause sets Rotation.Held: the predecessor signs again, for every identity that has not moved. The set of old
// leaves can then grow, so the evidence of activate and reissue is void. Whatever ends the pause in those phases begins
// activate again, and Rotation.NotBefore keeps moving during the hold, as it does before activate.
//
// When a planned root rotation removes the old root, it copies that root and its issuers to [document.Undo], where
// nothing trusts them. [Undo] starts a new rotation with them as the successor, so every gate applies, and the issuers'
// CRLs still list what was revoked. [Commit], a taint, a restore, a migration and the end of Evidence.UndoFor each
// delete the copy. An undo keeps none.
//
// # Evidence
//
// A phase has a goal ([document.Goal]): a bundle generation to trust, or issuers to stop using. Each replica's status
// record ([statusrecord.Record]) has the document version that the replica has applied, the goal that it derived from
// that, the set of its consumers that lag behind the goal, and an upper bound on the NotAfter of its certificates.
// Package rotate/evidence computes these.
//
// A record covers a phase if it has the phase's goal and at least the version that began the phase. It then stays
// valid, because consumers that the replica serves later get what the phase requires. So any leader may act on an old
// record, even that of a dead replica. A missing record, or one for another phase, is never an acknowledgment.
//
// Consumers move between replicas, so the gates join sets and never add counts. A listed consumer stops counting when
// its last certificate expires, or when another replica settles it, which means that it has since seen the consumer
// reach the goal. Consumers that a replica cannot name count until their certificates must have expired.
//
// # Publish before signing
//
// The gates of distribute cover each kind of verifier:
//
//	replicas    servers: every live replica has applied the phase's document, so none serves the old bundle
//	consumers   agents, proxies and clients: every live replica's record covers the phase, and no consumer lags
//	secrets     readers of Secrets: each ca.crt has the new root, and so has each caBundle with the old one
//	stragglers  consumers known only to a dead replica: its certificates have expired
//	readers     readers of published roots: Evidence.Floor has passed since all replicas and copies had the roots;
//	            programs that poll files: Evidence.Polling has passed since the last unconfirmed files had them
//	restarts    Linkerd proxies: their pods started with the new root (Evidence.LinkerdTrust), or with the old one
//	            while the new root's cross-certificate is served;
//	            pods that ask for restarts: their containers started after they could load it (Evidence.Restarts)
//	issuers     workloads of downstream servers: each has reported that its own gates pass, or its issuers have expired
//	spire       SPIRE's workloads: its bundle, as recorded in the document, has had the new root for long enough
//	siblings    workloads of sibling CAs: each has reported that they have the root, and its replicas the issuer's CRL
//
// Having a root is not enough if it brings new algorithms or constraints. The gate verifiers then compares the programs
// that the records count with the table in trust/verifiers. This evidence does not cover consumers that arrive
// later, so the gate also keeps the old root in reissue, when a rollback is still possible.
//
// # Expire before removing
//
// First, the replicas gate of activate shows that no live replica signs with the predecessor any more. The set of old
// leaves can then only shrink, and the gates of reissue wait until it is empty:
//
//	consumers   no record that covers the phase lists a consumer with an unexpired leaf of the predecessor
//	secrets     no Secret has an unexpired leaf under the old root
//	restarts    no pod that asks for restarts may have loaded such a leaf from a Secret
//	readers     programs that poll files: both times have passed since the last such files or Secrets got a new leaf
//	stragglers  the leaves that only a dead replica knew of have expired
//	wait        Rotation.NotBefore has passed, unless every replica is accounted for
//	issuers     each downstream server has reported that its own gates pass, or its issuers have expired
//	spire       SPIRE has its own root, so it does not sign under the old one
//	siblings    each sibling CA has reported that it signs under another root, and that its old leaves are replaced
//	files       the plugged-in files no longer have the old root (Evidence.Files)
//
// The wait gate is for a replica that is paused or cut off from the store, and keeps signing with a stale document.
// Such a replica caps its leaves at that document's Rotation.NotBefore (see Bounded in ca/authority). [Next] only moves
// that time forward, so the capped leaves expire before the root is removed.
//
// If the new root certifies the issuer's key, no record can list its old leaves. The wait gate then holds until the
// maximum NotAfter that the replicas had announced when activate finished.
//
// The remaining gates protect neither invariant. In issue, share waits for the admin, and consumers for the clients
// that request the old trust domain by name. After distribute, restarts keeps checking the roots of Linkerd proxies.
// The gates of retire confirm that no consumer still trusts the old root. In distribute, chain holds a successor under
// which the names in use cannot be issued, whose root is about to expire, or that would open a gap in crl.pem. The gate
// consumers also waits for the probes there. In reissue, tokens keeps a migration's old trust domain until its
// JWT-SVIDs have expired.
//
// # Downstream servers
//
// A downstream server that follows its parent runs the same phases on its own evidence; see [Follow]. Its gate parent
// holds distribute, issue and reissue until the parent has left that phase, and the parent's gate issuers holds them
// until every downstream server reports that its other gates pass. So no cluster signs under the new root before all
// trust it, and none removes the old root before all have replaced their leaves.
//
// # Assumptions and exceptions
//
// The argument assumes that clocks differ by at most 5 s, that replicas and agents report honestly, and that readers
// fetch the roots and their files within those two times. It does not cover consumers that an admin has evicted or
// revoked. An urgent rotation omits Evidence.Polling, and one for a compromised key waits for no files at all.
//
// Six things pass a gate without evidence, and so give up the first two invariants for lagging consumers. Each is
// recorded as an override in the document: [Override], whose cost [Risk] describes; a skip, for the consumers that it
// names; the deadline of a rotation for a compromised key; without a deadline, the end of [AbsentWait], for absent
// consumers; [Retire]; and a rotation whose predecessor is about to expire or has lost its key.
//
// TestD2D4Exploration checks the invariants, and that rotations finish, in every reachable state of a small model with
// crashes, pauses and admin commands. It has external roots, shared issuer keys, cross-certificates, compromises that
// are declared late, replaced files whose key is kept or lost, holds for failures, and undo. TestMutants checks that
// the model detects a defect in each of those. TestInvariants4And5AcrossAHierarchy and TestMutantsOfAHierarchy do the
// same for a parent with one or two downstream CAs, with late messages, partitions, deadlines and successive rotations.
// They also check that a downstream CA can catch up from every state. The models have no Linkerd proxies, SPIRE,
// probes, Secrets, restarts or expiring issuers, which have separate tests.
package phases
