// Package health judges the health of servers and agents. State holds the facts, Judge turns them into findings, and
// Catalogue explains each finding. Package delivered has the types of the check of workloads.
//
// There is one type, Finding. A server's components return it from a Check, and Judge derives it from the facts that
// commands also print. Its ID has an entry in the Catalogue. A result with the severity Unknown changes no exit code,
// but keeps a status from being complete.
//
// Judge reads no clock, file or network, so a server's report and its files are judged by the same thresholds. A check
// that could not run is a finding too.
//
// # Workloads
//
// Most findings look for one cause. One check judges the result instead: each running workload that depends on renewals
// must have been delivered an SVID that is valid under the current roots. `why`, the console and the metric
// `chancery_server_workloads` show the same result.
//
//   - An agent's connected clients, pods' volumes, Istio's sidecars, Linkerd's proxies and ambient pods: `status`
//     judges them.
//   - Istio's gateways, files whose writer has exited, and other direct clients: `status` counts them as not observed
//     while their SVIDs last. That changes neither `complete` nor the exit code.
//   - Pods that are terminating or finished, or on a node that Kubernetes has given up; revoked identities;
//     absent machines that come and go or are evicted: `status` ignores them.
//
// A renewal is overdue when a sixth of the SVID's lifetime is left, which is a warning. An SVID that has expired, or is
// under a removed root or a tainted key, is critical.
//
// If the agent has a current SVID for the workload, the finding is `agent.undelivered`. That also warns of a client
// that has not acknowledged its SVID for 30 seconds, unless its reload is within its timeout. Only proxies and
// Chancery's file writers acknowledge an SVID. For other clients, sending it counts as delivery.
//
// A finding lasts until the workload has a good SVID or is gone, also across restarts of agents and servers. It is
// unknown instead while pods are not listed, or while a replica that may have renewed the SVID is silent. After a
// replica is removed or loses its journal, it is unknown for the SVID's lifetime.
//
// A proxy without an agent is judged from its first certificate on. `status` cannot tell a new pod that never reaches a
// server from one that uses another CA. If you point running proxies at another CA, restart their pods. In a cluster
// whose pods are not watched, a sidecar agent is judged only while it is connected.
//
// A running pod that mounts its SVID by a subPath is overdue from its start.
//
// # Pods that have got nothing
//
// `pod.waiting` covers a pending pod that mounts a volume of Chancery's driver, as every injected pod does. Its grace
// counts from its scheduling, or from its proxy's start. The pod is waiting in two cases:
//
//   - The driver has not reported all of those volumes as mounted. The kubelet mounts volumes side by side, so a pod
//     that waits for another volume or for its image has them. Nothing is known during an agent's first 30 seconds.
//   - An injected container cannot be pulled, fails, or keeps the pod's own containers from starting.
//
// Once one of the pod's own containers has started, it no longer waits. Volumes that name csi.spiffe.io are not
// checked, because another driver may serve them.
//
// `proxy.crashing` covers the containers chancery-proxy, chancery-drain, istio-proxy, linkerd-proxy and chancery-agent,
// in pods that are injected, mount a volume of the driver, or have got a certificate themselves. It is raised in two
// cases:
//
//   - The container has exited for at least the third time, after a run of less than an hour. Runs that began in the
//     first minute of the pod's sandbox, or that a reboot ended, do not count.
//   - The container has exited, and a minute later the kubelet still cannot start it, or will not.
//
// A pod that is being deleted, or whose own containers have finished, has no such finding.
//
// `proxy.not-injected` needs `mesh.injection`. It does not cover a pod with another mesh's proxy.
//
// `status` and `doctor` probe the injection webhook with the dry run of a pod in the namespace default. They repeat a
// failed call, because a server may be stopping. A caller who may not create pods there gets advice instead.
//
// # Missing agents
//
// `status` can report a missing agent only if it expects that agent:
//
//   - A node's agent, if the cluster's `nodeAgents` lists a service account other than ztunnel's.
//   - A sidecar agent, if a replica has seen the agent since that replica started.
//
// An agent that a restarted replica has served gets 30 seconds from that start to reconnect.
//
// If no agent at all has connected since the start, although one did in the week before, `status` reports that as
// unknown.
//
// `machines.purgeAfter` declares that all machines come and go, unless all of them are absent. A machine that has
// missed a recovery is always reported.
//
// # What agents report
//
// An agent checks its own token, roots and enrollment every 10 seconds, and tells its server when the result changes.
// `status` shows each kind of problem as one warning, `agent.reported`, and `why` shows those of one agent. The quoted
// text is the agent's claim, which the server cannot verify.
//
// A token counts as no longer refreshed in the last tenth of its lifetime, once the kubelet is five minutes late, and
// at the latest when it expires. The warning gives the time from which requests fail. For a node agent, that is the
// token's expiry. A sidecar agent renews by certificate until `maxRenewalAge` after it last presented a valid token.
//
// # Releases
//
// In place of a release, a server or an agent may have one of these words:
//
//   - `unknown`: it did not answer or is not connected, or you manage only a scope.
//   - `other`: the agent's text is malformed, or is not among the eight most common releases.
//
// # Settings that must agree
//
// `config.differs` names each key in which running replicas differ. A difference counts as unknown until 10 minutes
// after the last start or reload of a replica, which leaves time for a rollout.
//
// Addresses, paths, the contents of files and key stores are not compared. Neither are `trustDomain`, `serverNames`,
// `state`, the logs, `issuer`, `parent`, `previous`, `admission`, `connections` and `bundleEndpoint`. A default that
// only one file spells out may count as a difference.
//
// # Thresholds
//
// A condition that ordinary work can cause must last for its Grace, which docs/reference/findings.md lists. Lasted
// makes it unknown until then. These are the other conditions that Catalogue does not state.
//
//   - An issuer that the server renews. Critical: renewal overdue by 1/20 of its lifetime, and at least 5 minutes.
//   - A root that signs issuers. Critical: its remaining lifetime is too short for another issuer and `profile.maxTTL`.
//   - A signature. Warning: slower than 1 s, or no response for 5 s. Critical: fails, or no response for 30 s. For the
//     root's key, this is only a warning.
//   - CRLs. Warning: less than 3 days left, or updates fail for 5 s. Critical: outdated for 5 minutes.
//   - A connected agent. Warning: it still lacks an update that is 5 minutes old, or fails to renew an SVID that has
//     less than a third of `profile.defaultTTL` left.
//   - A machine. Warning: absent for 2 minutes, or a sixth of `profile.defaultTTL` if that is less. The metrics of one
//     of several replicas, and its socket, lag like the column LAST SEEN of `machine list`.
//   - A client that rejects the server's certificate. Warning: three failed handshakes from one address, the last
//     within 90 s.
//   - The store. A call that fails is a warning at once.
//   - Another replica. The grace of `replica.unreachable` counts from its last heartbeat. That of
//     `replica.unregistered` counts from its pod's creation, or from a replica's latest start if that is later.
//   - A replica that is behind. Its grace counts from the first version that it lacks. A revocation or a taint is
//     critical as soon as a heartbeat of 30 s later still lacks it.
//   - The config file. `config.unapplied` has its grace, from the file's last change, only if the file is in a
//     ConfigMap or the store is shared, and no reload has failed. While the servers' releases differ, it is unknown at
//     those that do not have the command's.
//   - A program that lacks the new roots. In the phase `distribute`, its grace follows the rotation's wait for readers.
//     No other failure of a program has a grace at the server.
//   - Backups, once one was taken. Warning: none for 1.5 times the longest recent interval, and for 8 days; 26 hours
//     after three about equal intervals.
//   - A rotation. Warning: failures have paused it. A failing step's grace counts from the phase's start. A
//     migration may wait in the phase `issue` for any length of time without a warning.
//
// # JSON of status and doctor
//
// With `-o json`, `status` and `doctor` print one object. Most monitoring scripts need only `severity`, `findings` and
// `complete`. Fields are never renamed or removed, and are omitted where they do not apply. Times are RFC 3339 in UTC.
//
//   - `severity`: the worst severity of the findings: `ok`, `warning` or `critical`.
//   - `findings`: the problems, worst first. Each has a stable `id`, a `severity`, the affected `subject`, the
//     `problem`, its `meaning` and a `remedy`.
//   - `complete`: whether everything was checked.
//   - `unknown`: sentences about what was not checked.
//   - `checked`, `advice`: what `doctor` checked, and what it recommends.
//   - `installation`: a summary of all replicas.
//   - `ca`: the details of the first replica that answered.
//   - `agent`: from `doctor` for an agent: its `identity` and its `server`, its `token` (`issuer`, `subject`,
//     `audiences`, `expires`), and its `svids` (`id`, `notAfter`, `secondsLeft`).
//   - `workloads`: for a scoped admin, the report of `why` on each machine and pod. `installation` and `ca` are then
//     absent.
//
// # The installation object
//
//   - `installation.replicas`: each replica's `name`, whether it `answered`, why it is `notReady`, its number of
//     `agents`, and its `release`.
//   - `installation.releases`: the number of `servers` and of connected `agents` for each release.
//   - `installation.agents`: how many agents are `connected` to the replicas that answered, how many are `upToDate`
//     with the roots and CRLs, and how many are `failing` to get an SVID or reject the roots. `nodes` counts the nodes
//     that have pods, in clusters with node agents, and `nodesConnected` those with a connected agent. `complete` is
//     true if all replicas reported their agents.
//   - `installation.presence`: how many are `expected` and how many are `answering`, for each of `replicas`, `nodes`,
//     `machines`, `clusters` and `peers` that exists.
//   - `installation.absentMachines`: each absent machine's `name` and `lastSeen` time. `transient` is true if it may
//     come and go, and `missedRecovery` if it has missed a recovery.
//   - `installation.requests`: the sum of `ca.requests` over all replicas that answered.
//   - `installation.parent`: in a cluster that follows a parent: the parent's `server`, and this cluster's name there
//     (`cluster`). If the leader answered, also whether it is `connected`, and the time of the parent's last update
//     (`lastContact`).
//   - `installation.clusters`: at a parent CA, its downstream clusters.
//
// # The ca object
//
// These fields describe the server itself:
//
//   - `ca.time`, `ca.started`: when the report was made, and when the server started.
//   - `ca.running`: whether the server runs. If it does not, `ca` has only what its files show.
//   - `ca.trustDomain`: the CA's trust domain.
//   - `ca.notReady`, `ca.wasReady`: why the server cannot issue, and whether it has been ready at any time since its
//     start.
//   - `ca.requests`: counts of certificate requests: `issued`, `refused` and `refusedByReason`. Each count has
//     `lastMinute`, `lastHour` and `sinceStart`.
//   - `ca.capacity`, `ca.agentCapacity`: the server's limits, and those that its agents are near. Each has a `name`,
//     the amount `used` and the `limit`. For agents, `agent` names the fullest, and `agents` counts those near the
//     limit.
//   - `ca.retrying`: current failures of watches and sources that are too recent to be findings.
//
// These describe its certificates and keys:
//
//   - `ca.certificates`: each certificate's `kind` (`root`, `intermediate`, `issuer` or `server`), subject key
//     identifier (`id`), `state`, `subject`, `notBefore` and `notAfter`. `inUse` is true in the active chain.
//     `secondsLeft` and `shareLeft` (0 to 1) give the remaining lifetime. `tainted` is when its key was declared
//     compromised.
//   - `ca.keys`: each private key's `name` and `store`, when it was `checked`, and how long a signature took
//     (`signSeconds`). `waitingSince` is the start of a pending signature. `error` says why the key fails, and
//     `unknown` why it was not checked.
//   - `ca.issuerRenewedBy`: what renews the issuer: the `server`, an admin's `import`, the tool that writes its
//     `files`, or a `parent` CA.
//   - `ca.issuerFilesError`: why the server rejected the issuer's files.
//   - `ca.leafMaxSeconds`: the longest lifetime of a workload's certificate.
//   - `ca.rotation`: the rotation in progress, as in `rotate status`.
//   - `ca.crls`: the number of `revocations`, and of revoked `certificates` that have not expired. `ends` is the CRLs'
//     earliest next update, and `due` the same without CRLs that expire with their issuer. `published` is when the CRLs
//     were last sent, and `agentsUpToDate` of the `agents` have them. `off` says why there are no CRLs, and `stale`
//     what they lack. `error` and `failingSince` describe a failing update.
//   - `ca.jwt`: the `activeKey` for JWT-SVIDs. `error` says why no token can be signed, and `stalled` why a key
//     rotation does not proceed.
//
// These describe its state and logs:
//
//   - `ca.document`: the authority document's `version`, the bundle's `generation`, and the `id` and `key` of each of
//     the issuance `logs`. `issuerRequested` is the time of a pending request to an external CA. `bundleKey` and
//     `recoveryKey` are the fingerprints of those keys, and `bundleKeyError` says why the bundle key cannot sign.
//   - `ca.store`: the store's `kind` and location (`place`), the name of this `replica`, and that of the leader
//     (`driver`). `confirmed` is when the server last confirmed that its document is current, and `changed` when it
//     loaded or wrote that version. `error` is that of the last call. `imported` and `importedBy` describe the last
//     restore.
//   - `ca.store.replicas`: each replica's `name`, and its issuance log's `logId`, `logKey` and number of `logEntries`.
//     `own` marks the replica that answered, and `drives` the leader. `seen` is its last heartbeat, and `declaredDead`
//     when it was declared dead. `acknowledged` is the document version that it uses, and `documentFormat` the highest
//     format that it reads. `trouble` says why its status record is invalid.
//   - `ca.auditLog`: the audit log's `path` and size in `bytes`, its `error`, and whether the file was `moved`.
//   - `ca.issuanceLog`: the issuance log's directory (`dir`), and its number of `entries` and of
//     `entriesUnderCheckpoint`. `checkpoint` is the time of the last checkpoint, and `sequenced` when all entries were
//     last under one. `error` and `checkpointError` report failures.
//   - `ca.storage`: the logs' `retention`, the `error` of their last maintenance, and their `disks`.
//   - `ca.storage.disks`: each disk's `path` and `freeBytes`, and whether it is `full`. `daysLeft` extrapolates the
//     growth of the last `observedSeconds`. `prunedEarly` is when entries were last deleted early to free space.
//     `exhausted` is true if the logs exceed their share, and nothing more may be deleted.
//
// These describe clusters, policies and other CAs:
//
//   - `ca.clusters`: the clusters whose tokens the server accepts: each one's `name`, why it is `notReady`, and whether
//     it ever `wasReady` since the start. `lacksSigningKey` is true if its key set lacks the key of the server's own
//     token, and TokenReview is off.
//   - `ca.kubernetes`: failures to sign Kubernetes' certificate requests (`signingError`), to publish roots
//     (`publishingError`), and to read the service registry (`meshError`) or the sources of secure naming
//     (`namingError`). `namingUnread` is true until secure naming has synced.
//   - `ca.policies`: the number of policy `objects`. `unread` is true until all sources have synced. `error` names what
//     cannot be read, and `writeError` is a failure to write statuses or the webhook's configuration.
//   - `ca.policies.invalid`, `ca.policies.unresolved`: how many objects are invalid, and how many refer to missing or
//     invalid ones. `invalidObjects` and `unresolvedObjects` name examples.
//   - `ca.policies.rejected`, `ca.policies.older`: how many workloads have a proxy that rejects its policies, or have
//     newer policies than this server. `rejections` and `olderNames` name examples.
//   - `ca.federation`: each federated `trustDomain`, its number of `roots`, and when its bundle was accepted (`since`).
//     `url` and `refreshHintSeconds` say where and how often to fetch it. `lastSuccess`, `lastTry`, `nextTry` (leader
//     only) and `error` describe the fetches.
//   - `ca.bundleEndpoint`: the endpoint that serves this CA's bundle: its address (`listen`), its certificate's expiry
//     (`notAfter`), and why that certificate could not be reloaded (`error`).
//   - `ca.spire`: the number of `roots` and `jwtKeys` in SPIRE's bundle, and any `problems`.
package health
