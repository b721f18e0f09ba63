// Package rotate implements `chancery rotate`, and the parts of it that `chancery trust migrate` shares.
//
// # Expected time
//
// The plan gives one expected time and an upper bound. The status and the console show the same waits as the plan. Each
// wait has a safe remedy first, and may have a last resort with its cost.
//
// The time follows from the gates' fixed waits, the renewals that agents have scheduled, and the expiry of each SVID
// that nobody renews. Clients without our agent are assumed to renew at half of the lifetime.
//
// The time cannot include a consumer that fails, goes offline or exits with its key later. On a host with frequent
// jobs, each of three phases may wait one SVID lifetime for those that ran before it, unless you skip them. The plan
// also names the waits whose end depends on you or on another CA, and then gives no upper bound.
//
// `hurry` does not speed up a rotation that plugged-in files started. A hurried rotation still waits for clients
// without an agent, and for published ConfigMaps and ClusterTrustBundles to reach pods.
//
// # Skips
//
// A skip applies in all remaining phases. Its flag selects the consumers:
//
//   - `--consumer` skips one process, probed listener, client or sidecar agent. A process that restarts is a new
//     consumer.
//   - `--id` skips the consumers of a SPIFFE ID or path that a connected agent has seen disconnect, now or later,
//     including the writers of files. An agent that restarts forgets their identities.
//   - `--node` and `--machine` skip everything that runs there.
//   - `--exited` skips the programs that a connected agent has seen exit, now or later. It leaves out the writers of
//     files, whose readers may still run.
//
// A skipped consumer's failures no longer pause the rotation, but one that is paused needs `resume`. The gate verifiers
// still checks its program. A rotation takes up to 32 skips, and stores one even if it matches nothing yet.
//
// # Risk of an override
//
// Each server's audit log names the consumers that an override has passed over. Only these gates can be overridden, and
// the command prints the risk:
//
//   - `replicas` in distribute: lagging servers distribute bundles without the new root, and their consumers reject the
//     new certificates.
//   - `consumers` in distribute: lagging consumers reject certificates of the new root or issuer.
//   - `restarts` in distribute: pods without the new root reject peers under it, and their Linkerd proxies cannot
//     renew.
//   - `readers` in distribute: lagging readers reject certificates of the new root or issuer.
//   - `stragglers` in distribute: consumers known only to a dead server may reject certificates of the new root or
//     issuer.
//   - `secrets` in distribute: the readers of lagging Secrets and caBundles reject certificates of the new root.
//   - `issuers` in distribute: workloads of downstream servers reject certificates under the new root until they trust
//     it.
//   - `parent` in distribute: other clusters may reject this cluster's certificates under the new root.
//   - `siblings` in distribute: workloads of siblings reject certificates of the new root or issuer.
//   - `spire` in distribute: SPIRE's workloads reject certificates under the new root.
//   - `verifiers` in distribute: consumers that cannot verify the new chain reject every peer that presents it.
//   - `chain` in distribute: the workloads that the gate names cannot renew, or all SVIDs expire with the new root.
//   - `verifiers` in issue: consumers that cannot verify the new chain reject every peer that presents it.
//   - `consumers` in issue: clients that ask for the old trust domain by name, such as ztunnel, cannot renew and lose
//     all traffic.
//   - `restarts` in issue: pods without the new root reject peers under it, and their Linkerd proxies cannot
//     renew.
//   - `issuers` in issue: downstream servers keep issuing under the old root until their own gates pass.
//   - `parent` in issue: other clusters may reject this cluster's certificates under the new root.
//   - `replicas` in activate: lagging servers keep signing with the old issuer; those certificates are rejected once it
//     is retired.
//   - `consumers` in reissue: lagging consumers present certificates that all peers reject.
//   - `restarts` in reissue: pods that have not restarted present certificates that all peers reject, or lack the new
//     root.
//   - `readers` in reissue: programs that have not read their new files present certificates that all peers reject.
//   - `stragglers` in reissue: consumers known only to a dead server may present certificates that all peers reject.
//   - `secrets` in reissue: lagging Secrets have certificates that all peers reject.
//   - `issuers` in reissue: all peers reject the certificates of downstream servers until those have a new issuer.
//   - `parent` in reissue: this cluster rejects the certificates that other clusters still have under the old root.
//   - `siblings` in reissue: this CA's workloads reject the certificates that siblings have under the old root.
//   - `spire` in reissue: peers reject the certificates that SPIRE signs under the old root.
//   - `verifiers` in reissue: consumers that cannot verify the new chain reject every peer that presents it.
//   - `tokens` in reissue: unexpired JWT-SVIDs of the old trust domain are rejected.
//   - `replicas` in retire: some consumers keep trusting the old root; clients that cannot renew stay locked out, and
//     are no longer reported.
//   - `consumers` in retire: some consumers keep trusting the old root; clients that cannot renew stay locked out, and
//     are no longer reported.
//   - `stragglers` in retire: some consumers keep trusting the old root; clients that cannot renew stay locked out, and
//     are no longer reported.
//   - `secrets` in retire: the readers of lagging Secrets keep trusting the old root until those are renewed.
//   - `issuers` in retire: lagging downstream servers keep trusting the old root until they catch up.
//   - `restarts` in retire: the named pods keep trusting the old root until they restart.
//
// # JSON
//
// With `-o json`, `rotate status` and the commands that change a rotation print one object, which follows the
// conventions of `chancery status`. It has these fields:
//
//   - `trustDomain`, `time` and `version` are the server's trust domain, clock and document version.
//   - `rotation` is the current rotation.
//   - `past` has the last ten, newest first, with `ended` and `outcome` (done, aborted, rolled back or preempted).
//   - `former` lists the uses of a migration's old domain, with `kind`, `who`, `detail` and `count`.
//   - `lagging` appears in `status` without -w, and in dry runs. It has `consumers`, each with `name`, `node`,
//     `machine`, `pod`, `process`, `why`, `agentConnected` and `until`. It also has the number `unlisted`, and the
//     `errors` of replicas.
//   - `unverified` is like `lagging`, for the gate verifiers.
//   - `filesAtRisk` is like `lagging`, for the files whose programs an urgent rotation does not wait for. It appears
//     in a plan, and after a command that starts or hurries such a rotation.
//   - `notes` says whom a change may harm, and what to do at siblings and federated peers.
//   - `consumers` appears in `status` without -w, during a root rotation. It has the counts `proven`, `acknowledged`
//     and `delivered`, and `deliveredTo` lists the last group like `lagging`. Its `rootUse` has the counts `unverified`
//     and `stale` (as probes show), and `unknownReplicas`. It has `errors` if the counts may be too low.
//   - `crossCertificate` appears while the root has one. It has the `signer`, that `root`, the time `until` which SVIDs
//     carry it, and whether it is `stopped`.
//   - `undo` appears while an undo is possible. It has the `rotation` that removed the old root, that `root`, and the
//     time `until` which it is kept.
//   - `clusters` lists a parent's downstream clusters in `status` without -w. `clustersError` says why they are
//     missing.
//
// Each rotation has these fields:
//
//   - `id` and `actor` are its ID and who started it. `kind` is root or issuer. `reason` is asked, now, policy,
//     compromised, files or undo.
//   - `fromRoot`, `fromIssuer`, `toRoot` and `toIssuer` are subject key identifiers.
//   - `fromDomain` and `toDomain` are a migration's domains. `share` and `namespaces` select the identities that move
//     in the phase issue.
//   - `started`, `phase` and `phaseSince` give its progress. `phaseEstimateSeconds` and `latestEnd` are estimated upper
//     bounds, and the latter is absent while an open gate has no bound.
//   - `expectedEnd` is when it should finish. It is absent while a wait has no expected end, or a replica does not
//     answer.
//   - `absentUntil` is when a rotation for a compromised key, if it has no deadline, stops waiting for consumers that
//     are disconnected or have exited.
//   - `deadline` and `trustedUntil` are for a compromised key: its deadline, and when its root leaves the bundle at the
//     latest.
//   - `paused`, `pausedBy`, `pausedBecause` and `rolledBack` describe its state. After a failure, `pausedBy` is
//     "failures". `trouble` is the last step's error.
//   - `gates` has each gate's `name`, `passed`, `overridden`, `have`, `want`, `waiting` and `until`.
//   - `waits` lists what holds this phase and later ones, with `phase`, `gate`, `who` and `why`. A wait may also have
//     the `expected` end, the latest end `until`, the safe `remedy`, the `lastResort` with its cost, and the `command`
//     of either that ends it sooner.
//   - `overrides` has each override's `gate`, `phase`, `because`, `actor` and `time`. A resume despite failures has the
//     gate "failures" or "all failures", and a skip one such as "skip node n7".
//
// `rotate plan` prints `kind`, `reason`, `toDomain`, `fromRoot`, `fromIssuer`, `newRoot`, `leastSeconds`,
// `mostSeconds`, `notes`, and `phases`, each with `phase`, `does`, `waitsFor` and its own bounds. It also prints
// `waits`, `expectedSeconds`, `expectedSecondsWithNow` and `expectedSecondsWithoutNow`. Those times leave out some
// waits unless `predictable` is true. For a root, it adds `consumers`, and `breaks` if the new root is certain to break
// something.
package rotate
