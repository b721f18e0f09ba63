// Package regfile reads the files of `chancery registration apply`: registrations in YAML or JSON, and the JSON of
// `spire-server entry show` and `entry create -data`. The server validates what it returns.
//
// # Input
//
// The output of `chancery registration list -o json` is valid input. The hidden files of a directory are skipped. All
// files count as one input with one limit, and an unreadable file or a broken link changes nothing. The keys keyType,
// ttl, probes and keysInMemory correspond to the flags of `chancery registration create`.
//
// # SPIRE's entries
//
// Registrations are ordered by entry ID, as in SPIRE, so that processes keep their default identity. Entries without an
// ID come first, in the order of the file.
//
//   - A parent that is an agent becomes the machine named by its `token generate -spiffeID`, or else by the last
//     segment of its ID. --parent ID=machine:NAME or ID=group:NAME overrides any parent.
//   - A Unix group also matches as a supplementary group.
//   - An entry with k8s selectors needs no registration if it has the ID of the pods' service account. Other IDs and
//     DNS names are unsupported for pods.
//   - The obsolete ttl, and the attributes disable_x509_svid_prefetch and jwt_svid_include_jti, are left out. Every
//     JWT-SVID has a jti, but the agent caches tokens, so several requests may get the same one.
//   - An entry is unsupported if its parent is a workload and --parent does not map it. It is also unsupported with
//     other selectors, invalid DNS names, expires_at or entryExpiry, store_svid, or unknown fields and attributes.
package regfile
