// Package revoke implements `chancery revoke` and `chancery restore`.
//
// The output always lists what limits a revocation: logs that could not be read, agents that lag, and consumers that
// ignore CRLs.
//
// # Several servers
//
// Each replica has its own issuance log and its own agents. `revoke`, its dry run, `revoke list` and `machine evict
// --revoke` therefore ask every replica. The list of pods to restart covers only the replicas that answer. With `--wait
// 0s`, agents that have not yet confirmed the CRLs are reported as Unknown, like a replica that cannot be reached.
//
// With `-o json`, three fields describe the coverage. `replicas` lists the replicas whose agents are counted,
// `undelivered` the agents that have not confirmed the CRLs, and `unknown` the Unknown lines.
package revoke
