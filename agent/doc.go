// Package agent assembles the agent, which obtains SVIDs from a server and serves them on a Unix socket over SDS and
// the SPIFFE Workload API.
//
// In sidecar mode it serves one configured identity to the listed Unix users. In node mode it serves every pod of its
// node: the server lists the pods, the kernel tells which pod a caller runs in, and a caller sees only that pod's key
// and files. In machine mode it serves an enrolled machine: the server lists registrations, and a caller gets
// the identities of those whose selectors it matches.
//
// # Extensions
//
// The agent takes a list of extensions, and is complete without any. Each [Extension] adds config keys. For each run it
// gets a [Host], through which it learns of callers, pods and registrations, and returns its [Parts]: resources of the
// Sync stream, services on the socket, components and checks.
//
// # Key types and lifetimes
//
// Under a post-quantum root, the agent generates ML-DSA keys, except for a workload that has chosen a type. A pod's
// annotations for the key type and the lifetime apply in node mode and in sidecar mode, and need a cluster with
// kubeconfig or inCluster. The pod's lifetime replaces the one that the agent requests. The server shortens it to
// profile.maxTTL, and raises it to one minute, or to profile.defaultTTL if that is shorter.
//
// # Node mode
//
// Only a node agent reads the annotations chancery.dev/probe and chancery.dev/keys-in-memory. It dials a probed
// listener from its own pod, and `chancery status` reports one that it cannot test. If an extension has put a proxy in
// front of the port, the agent opens a connection to it with the pod's identity, and runs the probe inside that.
//
// The cache is encrypted with AES-256-GCM, under a key on tmpfs, and revoked SVIDs are not served from it. /readyz
// succeeds once the agent has a current pod list from a server, and at least one valid SVID. /healthz does not depend
// on a server. A node's pods need the agent until they are gone, so the chart sets
// cluster-autoscaler.kubernetes.io/enable-ds-eviction to "false" on it.
//
// Before Linux 6.5 there is no pidfd for a socket's peer, so the agent compares process start times. The agent follows
// symbolic links within the directories of the setting files, so only admins may write to them.
//
// # Machine mode
//
// The agent requests the machine's own SVID at startup. It requests a registration's SVID at the first match, and from
// then on renews and caches it. The cache's key is in the state directory, so the cache survives a reboot. /readyz
// works as on a node, with registrations in place of pods. The machine's own identity comes last among a process's
// SVIDs. A process that matches several registrations keeps its keys in memory only if all of them say so.
//
// After an eviction, the agent closes all streams, empties its cache, and gives the reason in its log and on /readyz.
// An agent that was offline does so when it next reaches a server. It asks again within a minute, and resumes if a
// restore or a recovery brings its enrollment back.
//
// # What access to the agent's files allows
//
// The agent generates a new key for each certificate. It keeps the key only in memory, unless you use --write or the
// encrypted cache. Node agents and machine agents use that cache by default. The socket's directory must belong to the
// agent's user.
//
//   - tokenFile, written keys, the cache with its key: a reader can be that workload until expiry.
//   - A machine's state directory: a reader can be that machine until it is evicted, and decrypt its cache. A writer
//     can change the files that extensions keep there.
//   - Config, serverRoots and its pin file: a writer can impersonate the server.
//   - bundle, BUNDLE.keys, the pin file, files directories: a writer can change what is trusted.
//   - BUNDLE.naming: this file is not signed, so a writer controls secure naming until the server's next update.
//     BUNDLE.federation, BUNDLE.jwt and BUNDLE.update are signed.
//   - consumers: a writer can let a rotation advance early.
//
// If the agent loses its bundle file, as on tmpfs after a reboot, it starts again from serverRoots and the CA pin.
//
// Under SELinux, the agent runs as spc_t. Every container that mounts the directory of the agent's socket may use it.
//
// # Probes and trial certificates
//
// A trial certificate is the only certificate that a new issuer signs before all consumers trust it. It is in both logs
// with (trial) after the method, and can be revoked. The agent keeps its key only in memory. Peers that already trust
// the new root accept it like an SVID, and no gate waits for it.
//
// A probe resolves no name, follows no redirect, and verifies the listener's certificate only afterwards. It sends only
// a TLS handshake, the PostgreSQL or MySQL request to start TLS, and HEAD / or the HTTP/2 preface. A node agent also
// sends MySQL a login as chancery-probe, without a password.
//
// The workload chooses the port, and the agent does not check who owns it. A local process with an SVID can therefore
// make the agent send the above to any port of the host, even from a container. A node agent dials only the pod's
// address, which on the host network is the node's. Anyone who can write pods/status can choose a pod's address.
//
// # Other sockets
//
// Brokers use /run/chancery-broker/broker.sock.
package agent
