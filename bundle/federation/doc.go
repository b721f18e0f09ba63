// Package federation fetches the bundles of federated trust domains (SPIFFE Federation), and keeps them up to date in
// the authority document. It also runs the local bundle endpoint, and handles the trust admin RPCs.
//
// Relationships are never inferred, redirects must lead to valid endpoint URLs, and an endpoint is verified only by its
// configured profile. A Client makes size- and time-limited fetches, and a Poller schedules them. The Controller stores
// the bundles, and decides whether one is newer.
//
// Every change of trust is audited before it is stored. Only the leader polls, but any replica fetches when an admin
// asks or an agent meets an unknown authority.
//
// # Fetching
//
// The leader fetches each bundle as often as its refresh hint says, but at most once a minute and at least once an
// hour. Without a hint, it fetches every 5 minutes. It rejects a bundle whose spiffe_sequence has decreased or
// disappeared. It accepts a changed bundle with the same sequence number, and warns. An empty bundle removes all trust
// in that domain. Keys of an unknown type or use are skipped and logged. If a root names another trust domain, an
// import warns, and the status reports federation.other-domain.
//
// A reload without a domain drops its fetched bundle at once. After a restart instead, the leader drops it in ten
// minutes. The sequence number is forgotten too, so an old bundle could no longer be recognized.
//
// # Imports and expiry
//
// An import needs an unexpired root or a key for tokens. If it has no root at all, every entry must be usable.
//
// The finding federation.expiring concerns the root that expires last. For an imported bundle, it starts with a quarter
// of that root's lifetime left, but at most 30 days before the expiry. For one that is fetched or comes from the
// parent, it starts with a tenth left, but at most 7 days before.
//
// # Pins
//
// Without a configured bundleKey, the pin comes from the bootstrap file, an import, or a fetch that was verified with
// the roots. It applies only if the endpoint's ID is spiffe://DOMAIN/chancery/server. It is not used for an https_web
// endpoint, or for a copy of the bundle on another server. A new pin is taken from the endpoint only if the key history
// leads to it. After bundleKey changes, the first fetch replaces the stored bundle, even if its sequence number is
// lower.
//
// # The endpoint
//
// Every replica serves the endpoint. After a migration, the old domain's path serves an empty bundle. After a canceled
// migration, the new domain's path does. The bundle's JSON has three additional members, which other implementations
// ignore:
//
//   - chancery_pin is the fingerprint of this CA's bundle key.
//   - chancery_keys is the fingerprint of its recovery key, if it has one.
//   - chancery_follows lists the pins by which this CA fetches its peers' bundles.
package federation
