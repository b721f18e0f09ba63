// Package jwt implements `chancery jwt`, which lists, rotates, taints and exports the keys that sign JWT-SVIDs.
//
// # JSON output
//
// With -o json, the commands print enabled, keys, agentsBehind, error and stalled. A key has id, state, algorithm,
// created, since, until and waitingFor. The command rotate adds next, and taint adds replicasBehind. A fleet adds
// fleetKeys (id, cluster and added), waitingForFleet on a key, and fleetBehind after a taint.
//
// The command discovery, which a viewer may run, prints issuer, keys (a count), files and maxAgeSeconds.
package jwt
