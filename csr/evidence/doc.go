// Package evidence tracks this replica's consumers: which bundle generation each trusts, and from which issuers it may
// hold certificates. From that it derives the evidence in the replica's status record, on which the gates of
// rotate/stages rely: the consumers that lag behind the document's goal (Behind), and those that other replicas list as
// lagging but that have since reached the goal here (Settled).
//
// An agent's state is its latest report, plus each certificate issued to it since. A client without an agent is judged
// by the responses that it was sent: a later call shows that the previous response arrived. Silence is never an
// acknowledgment. A consumer is tracked until the last certificate that it may hold expires, unless its pod has
// terminated, Kubernetes has given up its node, or it can never renew. During a root rotation, a client that is alive
// but does not renew counts for longer.
//
// Such a client is alive while its pod is running; for ztunnel, a pod of the identity must also run on the node. If
// pods are not watched, it is alive for 5 minutes after a handshake or request from its address failed, once it was due
// to renew. A client that asks by name for the trust domain that a migration leaves counts until it gets the new name,
// or for 5 minutes after the last refusal.
//
// The evidence must not miss a consumer. Calls in progress count as lagging if they use an old issuer or bundle. A
// consumer is in the journal before it gets a certificate, so a crash loses none. Consumers that cannot be named,
// because of a limit or a lost journal, block the gates until their certificates must have expired (Lost).
//
// The replica also announces a maximum NotAfter in advance (Ahead), which is how long the others wait if it dies. No
// certificate expires later, as long as the store is reachable. Issuance waits for the store only for a certificate
// with an unusually long lifetime.
//
// Status records are paced to spare the store. While a compromised key is replaced, events drive them instead: an
// agent's report causes a scan, and the replica writes when a phase begins and when none of its connected agents is
// awaited any more. Only a report that is newer than another replica's listing settles an agent that has moved, so each
// first listing causes a request for reports. Bursts bound these writes, and the timers remain as a fallback. The gates
// are the same either way.
//
// # An agent whose disk fails
//
// An agent that cannot store its table of consumers has a server store the record, and only then delivers an SVID. If
// it reaches no server either, no process gets an SVID that it does not have yet. An agent can start on such a disk, if
// it can read its config, credential and pins, and can create its socket. It ignores a damaged cache, and replaces an
// empty cache.keyFile. The finding agent.disk ends within seconds of the repair.
//
// An agent that restarts before the repair loses its records, and may serve older roots and CRLs until it reaches a
// server. Rotations then wait for its "unrecorded consumers" until their SVIDs expire. If the agent changes to another
// replica during the fault, and restarts after the repair, the replica that it left also waits until those SVIDs
// expire.
package evidence
