// Package server assembles the certificate authority: its configuration, state, gRPC endpoint, logs and admin socket.
//
// Packages ca and csr make all decisions about certificates. A server never creates a root on startup: a missing
// state is an error. Only root and the server's own user may call the admin socket.
//
// # Reading the package
//
// Config is the file, and Settings is its validated form. The parts of Settings that commands use are Storage, Sources
// and BackupHistory. Open first opens a replicaState, and the files assemble*.go then connect the components to it. A
// component that is not configured is not opened. run.go lists what runs, and checks.go what reports findings.
//
// An Extension adds config keys and components, such as those of the mesh. This package imports none of them.
//
// # Calls between replicas
//
// A command asks the replicas that its address omits through one that it reaches. That server passes read-only calls to
// the port of the other's `listen`, with your name, role and scopes. Issuance and changes never depend on this.
//
// If a replica does not answer within 3 s, as behind NAT, the command reports it as unknown. You can then name all
// replicas, as in `--admin tls://A,B,C`. `status` warns once such a replica has also missed a heartbeat.
//
// A new server gets its share of the agents within `connections.maxAge`.
//
// # Reloading and checking the config
//
// SIGHUP reloads the config as `chancery config reload` does, but gives no result. A removed admin's open streams end
// within 5 seconds. `profile.maxTTL` and `jwt.ttl` are among the keys that need a restart.
//
// If the server refuses the file, the reload fails and changes no setting. It still reopens the audit log. Commands and
// backups find the running server despite the mistake, unless it is in `state`, or in an `auditLog` that places
// `state.dir`. `doctor` examines the file itself, so it stops at the mistake. On Kubernetes, `helm upgrade` restarts
// the servers one at a time instead.
//
// A reload, `status`, `doctor`, `preflight` and the chart's Jobs use the same check as `chancery config check`. It
// depends on where it runs:
//
//   - Without the service's files, as in your CI, it checks keys, values and their combinations. It lists as skipped
//     files, addresses and the state.
//   - On the service's host, it checks also files, addresses, and whether the config fits the stored CA. It lists as
//     skipped a store that does not answer, ports in use, and missing files under `/run`.
//   - There, as another user than the service's, it checks the same, as far as that user can read. It lists as skipped
//     also the permissions.
//
// It does not call a parent CA, a key store or the API servers of `clusters`, and lists those as skipped too. It does
// not see the sandbox of a systemd unit. A server checks from inside its sandbox, so read `status` before you restart
// it.
//
// # Logs and signals
//
// These rules apply to `server`, `agent`, `csi`, `dev`, `ui`, `proxy certificates`, `proxy drain`, `proxy run`,
// `svid watch --write`, and `spire follow` or `spire share` with `--watch`.
//
//   - A log reader that stalls or exits stops nothing. Up to 1 MiB waits for it, and further lines are dropped. A line
//     with `"event":"gap"` then gives their number, as does the metric `chancery_output_lines_dropped_total`.
//   - SIGHUP reloads a server, and ends no command. All but `server` stop when their terminal closes, except under
//     `nohup`.
//   - If a command has `--log-format json`, the error that ends it is JSON too.
//
// # A clock that may be ahead
//
// Package internal/clock compares the clocks. A server without another one cannot tell a forward jump from a
// suspension. It keeps issuing, but delays the work that it could not undo: planned root rotations, migrations and
// deletions. The rotation of a compromised key is not delayed. If the clock stays ahead for longer than the delay, the
// server trusts it.
//
// After a jump, the delay is as long as the jump, up to 24 hours. After a downtime of over 5 minutes, it is up to an
// hour, unless another clock confirms the time. An issuer that expired before the server replaced it is another sign of
// a jump. After that, rotation.rootMaxAge starts no rotation for 7 days.
//
// # Certificates with wrong dates
//
// A server does not replace its root, or an issuer that was imported or supplied in files. If a clock that was ahead
// created such a certificate, the server stays unready until it becomes valid. That can happen to a root in `authority
// init`, and in a rotation once the server trusts the wrong clock. A root that is created while the clock is behind
// expires that much earlier.
//
// # What workloads, agents and proxies can do
//
// These lists complete the threat model of docs/security/threat-model.md. Each entry has everything that its caller can
// do.
//
//   - An unauthenticated caller: read the health status, the list of gRPC services, signed roots and CRLs, and the
//     public keys on the bundle endpoint and the OIDC discovery endpoint. It can also cause the warning
//     agent.rejects-ca by aborting handshakes.
//   - A token holder: get only its own identity.
//   - An SVID holder: renew only that identity.
//   - Any caller that can get an SVID: get a trial certificate for the same identity during a rotation. During a pause
//     for failures, choose between the old and the new issuer.
//   - Any workload with an agent: pause a planned rotation by failing, or hold it with a listener that refuses the new
//     chain. An admin ends that with resume --ignore-failures or an override. It cannot cause a rollback, or pause a
//     rotation for a compromised key.
//   - A listed node agent: get the identities, labels and policies of its node's pods.
//   - A ztunnel that is listed as a node agent: do what a node agent can, and read the mesh's workloads, services and
//     policies over WDS.
//   - A holder of a join token, or of the credential of an enrollment method: enroll one machine. It cannot choose the
//     machine's name.
//   - An enrolled machine: get its own identity and those of its registrations. It can also read the policies of the
//     registrations that have a WorkloadEntry.
//   - Any agent: read trust bundles (X.509, JWT and federated), CRLs, log checkpoints and the identities of any
//     service. It can also read all policies of its own namespace and of the root namespace, because it can report any
//     labels for itself. It can also delay a rotation until the rotation's deadline or an override.
//   - Any agent that reports a program that rejects new algorithms: delay a rotation to those algorithms until an
//     override. It can also delay a new issuer with those algorithms until the old issuer is about to expire.
//   - Any agent, and its ADS clients: read the mesh's services, endpoints and TLS settings, and the address and service
//     account of each pod with a proxy. A machine's agent can do so only while one of its workloads has a
//     WorkloadEntry.
//   - A revoked agent with a token: read only trust bundles, CRLs, checkpoints and its own policies. It can also delay
//     a rotation.
//   - A revoked pod, on its agent's socket: get only trust bundles, CRLs and its own policies. It keeps what it has
//     already received.
//   - A waypoint in policy.waypoints: read the policies that target the Services of its listed namespaces.
//   - A Linkerd proxy: get its own identity. It can also read the port policies of pods with its service account, and
//     the name of the Service at any address. It loses this access 5 s after its identity is revoked. After any other
//     kind of revocation, or a taint of its issuer, it keeps the access until its certificate expires.
//   - A local process: get its pod's SVID, or the SVIDs of the registrations that it matches. It can also get a sidecar
//     agent's SVID if its user is in allowUIDs. It can also acknowledge updates only for itself.
//   - A listed broker: get the SVIDs and keys of the workloads on its own host, but not the agent's own. It keeps this
//     access only while its process has the listed identity.
//   - An injected pod, on capture.sock: have capture rules installed once, in its own network namespace. The agent
//     never installs them in the node's.
//   - Anyone who can write a namespace's objects: decide which identities clients accept for that namespace's services.
//     With dnsNames.services, get certificates for those services' DNS names.
//   - Anyone who can create PodCertificateRequests: get the identity of any pod.
//   - A requester that csrSigner lists: get any identity in its ids.
//   - Anyone who can create a Certificate, with certManager enabled: get the names of that namespace, under an ID that
//     no API of the server accepts.
//
// # What admins can do
//
//   - Root or the server's user, on admin.sock: administer the CA. The audit log records it.
//   - A remote admin: do the same, issue a certificate for any listed person, and mint any workload's SVID.
//   - Another replica, on the issuance port: make a viewer's calls in any name. It needs an unrevoked server
//     certificate that the current bundle key has endorsed.
//   - A viewer: read the status, policies, secure naming, the mesh with its endpoints, machines, registrations and both
//     logs. It can also list join tokens without their secrets. It can also read any pod's phase, node and service
//     account. It can also refresh its own certificate. A viewer cannot delay a rotation.
//   - A scoped admin: revoke and restore the identities within its scopes, read their entries, and diagnose their pods
//     and machines. It can also obtain them, if it has machines or groups or may mint. It can also obtain any identity
//     that an admin later registers on its machines.
//   - The thief of a CA key: act as an admin until the key is tainted. After that, only a recorded certificate keeps
//     its access, and the thief cannot get one.
//
// # What other CAs and clusters can do
//
//   - Any other CA under a shared root, including a downstream server: issue any identity that workloads accept, until
//     its issuer expires. Its certificates cannot act as an admin or a broker, and Chancery does not renew them. It
//     cannot pose as a server to a client that has the CA pin.
//   - A parent CA: do what any CA under a shared root can, and sign the issuer that Chancery requests. It cannot add a
//     root.
//   - A followed parent, or the thief of its bundle key: replace the roots and the trust domain, taint keys and revoke
//     certificates. It can do so in every cluster that pins that key, until you recover the parent.
//   - A downstream server that follows its parent: do what any CA under a shared root can. It can also delay rotations
//     until you forget it or a deadline passes. It cannot change another cluster's roots. It cannot lift another
//     cluster's revocations, except on Istio's sidecars.
//   - A cluster in mesh.global: receive the requests for each global Service while no local pod works, and see the
//     endpoints of those Services. It cannot change any other traffic. Its namespaces share its quota of exports.
//   - A cluster that shares its JWT keys: sign any identity's token for the whole fleet, and so assume every cloud role
//     that trusts the parent's issuer. That is the default, and downstream set NAME --share-jwt-keys=false ends it. Any
//     cluster can delay the others' key rotations by one key lifetime. It cannot replace or taint another cluster's
//     key.
//   - A holder of an unused cluster join token: become that downstream server. Its bundle key can then get issuers and
//     the parent's state, but no SVID.
//   - The API server of a downstream cluster that the parent lists in clusters: with downstreamAccount, only act as
//     that cluster's downstream server. Without that setting, also get the SVID of any service account from the parent,
//     even after forget.
//   - A declared sibling: do what any CA under a shared root can. It can also read the names of the consumers that a
//     rotation waits for. It can also delay a rotation until its deadline or an override, and a new issuer until the
//     old one is about to expire. It can also keep a spare root trusted, or block an abort or a rollback, until you
//     remove it from siblings. It cannot add a root.
//   - A federated trust domain, or its endpoint: sign only its own identities. It can also withhold updates of its
//     bundle. It cannot roll the bundle back.
//   - The thief of a federated Chancery's root key or issuer key: sign that domain's identities, until this CA first
//     fetches the bundle after that domain's rotation. The thief cannot pose as an endpoint whose bundle key is pinned.
//     The thief of the key of that domain's server certificate can, until the certificate expires.
//   - A SPIRE deployment that Chancery follows: issue any identity that workloads accept, until you drop SPIRE. It
//     cannot act as an admin or a broker, or bring back a former root or JWT key. It cannot pose as a server to agents,
//     except as any CA under a shared root can.
//
// # Endpoints without authentication
//
//   - The metrics address is read-only. On loopback, it also serves Go profiles. A sidecar agent shows its workload's
//     policies and proxy status there. Node agents and machine agents show them only on loopback.
//   - The policy webhook and the injection webhook answer about the object that the caller sends. The injection
//     webhook's answer also reveals the LimitRanges and quotas of the namespace that the caller names.
//   - Any caller can use port 15020 of an injected pod. The port runs only that pod's own probes and hooks.
//   - A proxy with metrics shows its peers' identities to any caller on port 15021.
//
// # What access to the server's files allows
//
// The server's files have mode 0600, except for the public roots.pem, its pin file and addrFile. The state directory
// must belong to the server's user. Where an entry names no reader, reading gives nothing.
//
//   - The store, exports, database credentials. Reader: see metadata. Writer: deny service, but not forge state.
//   - Sealing key, passphrase, PIN, KMS credentials. Reader: sign anything, if it can also reach the keys that these
//     protect. With the sealing key, answer TPM challenges. Writer: stop the server.
//   - keys.dir, key Secrets. Writer: delete keys. The server rejects a substituted key.
//   - state.mark. Writer: stop the server. If it can also write the store, roll that server's state back, which other
//     servers and agents notice.
//   - consumers.journal, consumers.sealed. Reader: see who got a certificate, in the journal only. Writer: delay a
//     rotation, or let it advance early by cutting off lines.
//   - issuer.sealed. Reader: with the sealing key, be the plugged-in issuer. Writer: stop a server whose issuer files
//     are invalid.
//   - policy-mesh.yaml, the last valid policy.meshConfig. Reader: read that file. Writer: replace its settings while it
//     is invalid.
//   - Audit log. Reader: see who got which certificate. Writer: hide that a certificate was issued. Export the log.
//   - Issuance log. Reader: see who got which certificate. Writer: destroy the log or alter the entries of the last
//     second, which affects CRLs. log verify finds any other change, if you give it a saved key and checkpoint.
//   - log.key. Reader: predict that replica's serial numbers. Sign a false history, which a saved checkpoint exposes.
//     Writer: stop the server.
//   - Plugged-in, parent or ceremony key files. Reader: be that CA. Writer: replace the CA. Plugged-in files can also
//     replace the root.
//   - Parent credentials. Reader: obtain an issuer. Writer: block renewal.
//   - A parent's TLS roots. Writer: capture the token that the server sends to the parent. The server rejects a false
//     issuer, but with parent.followRoots it rotates to a false root.
//   - issuer.csr in transit. Writer: get another key signed. Compare the key hashes before you sign.
//   - jwksFile, kubeconfig. Reader: use that account. Writer: be any workload of that cluster; a kubeconfig can also
//     run programs.
//   - A machine method's roots, certificates or keysFile. Writer: enroll any machine that the method allows.
//   - Policy sources. Reader: see the policies. Writer: allow any request in their scope.
//   - mesh-global.json. Reader: see the endpoints of global Services. Writer: choose a cluster's endpoints within its
//     podRanges, and their service accounts, until that cluster answers.
//   - policy-objects.json, mesh-objects.json. Reader: see the objects as written. That includes an ExternalService's
//     inline client key, which Chancery never uses. Writer: choose the version that applies while an object is invalid.
//   - policy-objects-linkerd.json. Reader: see Linkerd's default policy. Writer: choose that policy while Linkerd's
//     ConfigMap cannot be read.
//   - policy-keys.json, policy.jwks.roots. Writer: have forged request tokens accepted.
//   - backup-times, machine-contacts, agents-seen. Reader: when backups ran, and machines and agents called. Writer:
//     hide stopped backups or an absent machine, and delay its purge.
//   - server-names. Writer: release or reserve a former name of the server.
//   - Federation bootstrap or roots. Writer: impersonate that federated domain.
//   - roots.pem, roots.pem.pin. Writer: make new agents trust another server.
//
// As root, Chancery follows links in the paths of files that it only reads, such as a config, token, key or policy
// file. On the way to its own state, it follows no symbolic link of another user. It does not defend against hard links
// if fs.protected_hardlinks is off, or against a user who replaces SQLite's directory while root opens the store.
//
// # Limits of revocation and policy
//
//   - An agent gets CRLs from a server over its Sync stream. If an attacker blocks that stream, the agent keeps using
//     its old CRLs until they expire. An attacker with the server's TLS key can withhold CRLs, but cannot forge them.
//   - Someone who can write the store can delete a dead replica's status record. If all replicas then restart, the
//     revoked certificates that the dead replica issued can leave the CRLs after 15 minutes. Commands then report
//     INCOMPLETE.
//   - replica forget does not verify that the replica has stopped. Commands report its log as missing only until the
//     certificates that it issued before then have expired. If the replica is only cut off and keeps signing, its later
//     certificates are still valid when those reports end.
//   - A Sync stream stays open for up to 2 minutes after its credential expires. Deleting a ServiceAccount does not
//     close it.
//   - log audit and why find only what honest agents report. The server cannot verify the labels that a sidecar agent
//     reports.
//   - All replicas must read the same policy sources. Agents detect only some stale replicas.
//   - If a DestinationRule names a file that a proxy lacks, the proxy rejects the rule and keeps the service's previous
//     settings.
//   - A client can make a proxy hold 1 MiB of headers for each request.
//   - Reserving a DNS name does not affect certificates that a replica issued before it learned of the reservation.
//     While a cluster is unreachable, a new webhook there does not reserve its DNS name.
//   - With a cloud KMS, the chart's NetworkPolicy opens port 80. It limits egress only by port, so the servers can then
//     also reach the node's metadata service.
//
// # Copies of a plugged-in issuer key
//
// Each replica saves a sealed copy of a plugged-in issuer's key in its own issuer.sealed. With that copy, the server
// starts although the files are invalid or were replaced. Exports and backups do not contain the file. The server
// deletes the copy, and does not use it, once the issuer is replaced, tainted or expired, or the config no longer names
// its directory. Set issuer.forgetKey to save none.
//
// During a root rotation, a replica also stores the key in the authority document, sealed with the sealing key, and
// writes an audit record. With the copy, the old issuer can still sign and publish its CRL, and you can roll back to
// it.
//
// The key stays there until its root retires, or the kept root is deleted. After an abort or a rollback, it can stay
// for longer. It is sealed in the document even if keys names a key store. Exports and backups from that time contain
// it. If the issuer is itself a root, that is the root's key.
//
// # FIPS 140
//
// The releases contain Go's cryptographic module as the toolchain ships it, not a validated snapshot. Two uses are
// exempt from GODEBUG=fips140=only, because they protect nothing: SHA-1 to recognize a tainted key by another CA's
// identifier, and the fingerprints that the certificate linter computes.
package server
