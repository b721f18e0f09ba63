// Package meshclient adds the mesh's resources to the agent's side of Sync: the policies of workloads, and the
// destinations. The last accepted policy set stays in effect until a server sends a new one. Package meshsync is the
// server's side.
//
// # Policies from stale servers
//
// A server whose watch on the API server lags has older policies than the other replicas. An agent that reconnects to
// such a server refuses the older policies, and keeps those that it has. The agent refuses them even after it has
// restarted.
//
// The agent compares the `resourceVersion` of each kind. It cannot detect stale files, mesh settings, fetched keys or
// inherited objects, or compare versions that are not numbers. With more than 27 clusters, it does not compare
// Linkerd's kinds for all of them.
//
//   - A healthy server's version can lag by a minute while nothing changes, or by ten with etcd's default
//     `--watch-progress-notify-interval`. An agent may refuse a change for that long. This affects Linkerd's policies,
//     machines, and agents whose cluster is not in `policy.clusters`.
//   - You can isolate a pod by changing its labels, even if its server is stale. The pod keeps its old policies only if
//     the server has another version of an object that selects both sets of labels, or if a port would lose STRICT or
//     its Linkerd Server.
//   - A restored or replaced API server reports lower versions, so agents at first refuse its policies. An agent
//     accepts them after 10 minutes with servers that can read the cluster. That time starts again when the agent
//     restarts. To avoid the delay, rename the cluster in the servers' config. Restart any server that cannot read the
//     cluster, or agents will accept its policies from before the restore.
package meshclient
