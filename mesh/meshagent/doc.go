// Package meshagent adds the mesh to the agent and to the CSI driver. [Extension] receives policies and destinations
// over Sync, and serves them to proxies on the agent's socket: ADS, ECDS and ext_authz. [Volumes] supplies the volumes
// of an injected proxy.
//
// # Policies
//
// A sidecar agent has one workload, whose labels are in its config. A node agent or a machine agent subscribes to a
// workload's policies when its proxy first requests them. A waypoint gets only the Services of its own namespace from a
// node agent, and needs a sidecar agent for others.
//
// The last accepted policies are cached in BUNDLE.policies, or in the state directory. These files are not signed, so a
// writer controls the policies until the server's next update.
//
// # Rotations
//
// Proxies report their handshakes. The extension reports the peers that fail, and makes a rotation wait briefly for
// such failures after an SVID has moved to another root.
//
// A node agent probes a listener behind a sidecar inside a mesh connection with the pod's identity. It connects
// directly if the port's mode is DISABLE, or if the label chancery.dev/direct-probes lists the port. Injection sets that
// label for probed ports in chancery.dev/exclude-inbound-ports.
//
// # Capture
//
// With injection, pods ask for their capture rules on capture.sock, beside the workload socket. The agent passes each
// request to the CSI driver's /run/chancery-capture/installer.sock.
package meshagent
