// Package agent assembles the agent, which obtains SVIDs from a server and serves them on a Unix socket over SDS and
// the SPIFFE Workload API.
//
// In sidecar mode it serves one configured identity to the listed Unix users. In node mode it serves every pod of its
// node: the server lists the pods, the kernel tells which pod a caller runs in, and a caller sees only that pod's key,
// files and policies. In machine mode it serves an enrolled machine: the server lists registrations, and a caller gets
// the identities of those whose selectors it matches.
package agent
