// Package agent assembles the agent, which obtains SVIDs from a server and serves them on a Unix socket over SDS and
// the SPIFFE Workload API.
//
// In sidecar mode it serves one configured identity to the listed Unix users. In node mode it serves every pod of its
// node: the server lists the pods, the kernel tells which pod a caller runs in, and a caller sees only that pod's key,
// files and policies. In machine mode it serves an enrolled machine: the server lists registrations, and a caller gets
// the identities of those whose selectors it matches.
//
// # Key types and lifetimes
//
// Under a post-quantum root, the agent generates ML-DSA keys, except for a workload that has chosen a type. A pod's
// annotations for the key type and the lifetime apply in node mode and in sidecar mode, and need a cluster with
// kubeconfig or inCluster. The pod's lifetime replaces the one that the agent requests. The server shortens it to
// profile.maxTTL, and raises it to one minute, or to profile.defaultTTL if that is shorter.
//
// profile.keyTypes does not apply to the servers' own certificates. It does apply to admins, who must pass --key-type
// to `chancery admin-cert create` if it lacks p256.
//
// # Node mode
//
// Only a node agent reads the annotations chancery.dev/probe and chancery.dev/keys-in-memory. It dials a probed
// listener from its own pod, and `chancery status` reports one that it cannot test. Behind a sidecar, it opens a mesh
// connection with the pod's identity, and runs the probe inside it. It connects directly if the port's mode is DISABLE,
// or if the label chancery.dev/direct-probes lists the port. Injection sets that label for probed ports in
// chancery.dev/exclude-inbound-ports.
//
// The cache is encrypted with AES-256-GCM, under a key on tmpfs, and revoked SVIDs are not served from it. /readyz
// succeeds once the agent has a current pod list from a server, and at least one valid SVID. /healthz does not depend
// on a server. A node's pods need the agent until they are gone, so the chart sets
// cluster-autoscaler.kubernetes.io/enable-ds-eviction to "false" on it.
//
// Before Linux 6.5 there is no pidfd for a socket's peer, so the agent compares process start times. The agent follows
// symbolic links within the directories of the setting files, so only admins may write to them. A waypoint gets only
// the Services of its own namespace from a node agent, and needs a sidecar agent for others.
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
package agent
