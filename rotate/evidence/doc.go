// Package evidence tracks this replica's consumers: which bundle generation each trusts, and from which issuers it may
// hold certificates. From that it derives the evidence in the replica's status record, on which the gates of
// rotate/phases rely: the consumers that lag behind the document's goal (Behind), and those that other replicas list as
// lagging but that have since reached the goal here (Settled).
//
// A goal is what every consumer must reach before the rotation's phase can end: a bundle generation, or no certificate
// from certain issuers. A consumer counts while a gate waits for it. An agent's state is its latest report, plus each
// certificate issued to it since. A client without an agent is judged by the responses that it was sent: a later call
// shows that the previous response arrived. Silence is never an acknowledgment. A consumer is tracked until the last
// certificate that it may hold expires, unless its pod has terminated, Kubernetes has given up its node, or it can
// never renew. During a root rotation, a client that is alive but does not renew counts for longer.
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
// # Structure
//
// A table holds an entry for each consumer, and a journal and a snapshotFile keep the entries across restarts. Recorder
// and Stream fill the table. A target compares an entry with the goal, and a classifier adds the skips and exemptions.
// A scan applies the classifier to all entries, and Ledger writes the result to the status record. Lagging, Programs
// and Inventory apply it to answer questions.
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
//
// # When a consumer is released
//
// A closed connection does not release a consumer, and neither does a force-deleted pod, or a node that is merely
// silent. Each kind is released before its certificate expires in these cases:
//
//   - Envoy, `svid fetch` or `svid watch` with the key only in memory: the agent sees it exit, its host reboots, its
//     pod finishes, its machine is evicted, or it is revoked.
//   - Any other Workload API client, and `svid fetch` or `svid watch` with `--write` or `-o pem`: its pod finishes, its
//     machine is evicted, or it is revoked while connected. With `--write`, it is also released when another writer
//     replaces it.
//   - A sidecar agent: its pod finishes and has no hostPath volume, or it is revoked.
//   - A node agent, with its workloads: it is disconnected, and either its node is given up, or `revoke --node` ran
//     after its last report.
//   - A machine's agent: its machine is evicted.
//   - An Istio agent, a ztunnel or a Linkerd proxy: its pod finishes, or it is revoked.
//   - A client outside a pod: its machine is evicted, or it is revoked.
//   - A Kubernetes certificate request, such as a PodCertificateRequest: it is revoked.
//   - An admin's `admin-cert` directory: it is revoked. It never counts if its certificate is recorded, and neither
//     does a viewer's.
//
// A node is given up once its Node is deleted, or is not Ready and has the taint `node.kubernetes.io/out-of-service` or
// `node.cloudprovider.kubernetes.io/shutdown`. That releases its disconnected agents until they reconnect, and its
// clients without our agent, such as a ztunnel, until the Node returns. Once the Node's UID and the consumer's pod are
// both gone, the release is final, whichever Node has that name. Revocation and authentication use only the name.
//
// The servers must be allowed to list and watch `nodes`. A replica that never saw the Node waits until its pods are
// gone, and keeps waiting if one of them has called it. In that case, run `chancery revoke --node NAME`.
//
// A rotation for a compromised key that has no deadline also stops waiting for absent consumers, ten minutes after its
// start. Those are the agents that have had no stream to this process for a minute, an agent's disconnected consumers,
// the clients whose pods no longer run, and the certificates of `svid mint` and `admin-cert`. Consumers of which the
// replica has lost track count as absent too, if its last record shows that it served only agents. Without a record,
// they do if the server has no Kubernetes cluster.
//
// A Workload API client that keeps its key only in memory is released as early as Envoy is, if you declare that. Use
// `--keys-in-memory` on its registration, the pod's annotation, or the gRPC metadata `chancery-keys-in-memory: true`. A
// declaration does not apply to a writer of files.
//
// If the file `consumers.journal` in `state.dir` is lost or damaged, the gates wait until every certificate that the
// server may have signed has expired.
//
// # Locked-out clients
//
// Some clients verify the server with a copy of the roots. If that copy lacks the new root, the client is locked out
// once the server presents a certificate under the new root: it can no longer renew.
//
// In a planned rotation, that happens in retire. It happens at activate after a compromise or a rollback, if the old
// issuer has expired, or if no server has a plugged-in issuer's old key. No traffic is lost if you replace the copy
// before the client's certificate expires.
//
// In a root rotation, the gate `consumers` keeps waiting for a client that has stopped renewing but is still alive,
// even after its certificate has expired. The status marks that client `needs action`.
package evidence
