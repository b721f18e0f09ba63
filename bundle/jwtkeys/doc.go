// Package jwtkeys manages the keys that sign JWT-SVIDs: their life cycle, their delivery to agents, OIDC discovery and
// the admin service.
//
// A key is prepared, active, retiring and then removed. Each replica confirms a prepared key in the authority document
// once its agents have it, and a retiring key once it has stopped signing with it. The leader moves a key on when every
// live replica has confirmed it and the latest deadline that they set has passed. A replica that is cut off from the
// store therefore holds back the removal of the key that it still signs with.
//
// While no key is active, as at the start or after a taint, waiting would be an outage for everyone. A prepared key is
// then activated within seconds, whatever has been confirmed.
//
// In a fleet, each cluster reports its public keys, and the parent sends the union to all clusters. Both sides store
// what they receive. A change of the union is a revision, which the clusters confirm like any other; until they have,
// the parent marks the key as pending. A prepared key signs only after it has arrived everywhere, and agents and caches
// have had time to get it. That wait ends when the active key expires, at twice its configured lifetime.
//
// A taint travels both ways. The parent remembers it, so that a restored cluster cannot bring the key back.
//
// # Publication
//
// A key is in the bundles while it is prepared, active and retiring. It is published for five times
// bundleEndpoint.refreshHint or jwt.discovery.maxAge before it signs. The bundle endpoint and `chancery trust export`
// include the keys, and agents receive those of federated trust domains. The ConfigMaps published to Kubernetes hold
// only roots. OIDC discovery gives each key its alg, and the use sig. During a migration, both trust domains have the
// same keys, and a token's subject is in the domain of the workload's certificates.
//
// An ES384 key needs document.FormatES384. Until the document has that format, keys rotate with the algorithm that they
// have, and the status says so. A parent stores its clusters' keys as opaque JWKs, so those need no format.
//
// A replica that cannot reach the store does not learn of a taint. It signs with the key until an agent that has been
// in contact with another replica shows it that its state is outdated.
//
// # Fleets
//
// A new fleet shares its keys by default. The parent's bundle endpoint, export and discovery have all keys. The
// clusters' tokens carry the parent's issuer, so each cloud account needs one provider. A cluster with another
// jwt.issuer keeps it, and its discovery serves only its own keys.
//
// A new key does not wait for a cluster that has been silent for 10 minutes, or for the readers of another cluster's
// endpoints. It also stops waiting if the old key is tainted. A restore into an empty store drops the keys of the other
// CAs, because they may have been tainted since the backup. Those keys, and the keys of a cluster that is included
// again, return when that cluster reports them.
//
// A federated Chancery reads a bundle of 1,000 keys and roots, within 256 KiB. Siblings share no keys, and `chancery
// spire share` gives SPIRE only this CA's.
//
// # Outside verifiers
//
// AWS and Google Cloud accept ES256 and RS256, and Google accepts tokens of at most 24 hours. Google also takes up to 8
// uploaded keys in place of discovery, but each new key would have to be uploaded before it signs. Azure matches the
// issuer and the subject exactly, and a new credential can fail with AADSTS70021 for some minutes. Its SDK for Go reads
// the token's file only every 10 minutes, and that token may have only half of its lifetime left. How long each cloud
// caches the keys is unknown. OpenBao fetches the keys only when it sees an unknown one.
package jwtkeys
