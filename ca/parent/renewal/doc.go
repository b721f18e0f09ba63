// Package renewal renews an issuer through a parent CA. It decides when renewal is due, whether a response is
// acceptable, and when to retry.
//
// The authority creates the request and imports the result, as for `authority import`, and verifies it against the
// roots of the document, so no response can change trust. A parent's failures are logged and counted, and never affect
// the active issuer.
//
// # Timing
//
// Renewal is due after 40% to 50% of the issuer's lifetime. After a failure, the server retries at intervals of up to
// six minutes. Once the issuer has expired, the server is not ready until the parent recovers or an admin imports an
// issuer.
//
// Without `parent.followRoots`, renewal is due after a seventh of `parent.lifetime` once the root has used 60% of its
// own lifetime, so that a new root from cert-manager is noticed early. By default, the admin then has six days from the
// alert ChanceryRootOffered until the issuer expires. If a younger root is replaced, the admin has at least half of
// `parent.lifetime`.
//
// # New roots
//
// To find out which root the parent signs under, a replica requests an issuer and discards its key. The parent's audit
// log may therefore show issuers that are never used.
//
// With `parent.followRoots`, the server does not follow a root that one of its last ten rotations led to or from, as
// after an undo. If `authority init --root` pinned several roots, the parent may change between them without a
// rotation. As long as the root stays the same, no rotation is needed to replace `issuer` with `parent`, or to change
// to another parent.
//
// When cert-manager renews a root with the same key, the server replaces the root's certificate along with the next
// issuer. After an upgrade of cert-manager from before 1.19, the renewed root has another key identifier, and so needs
// a root rotation.
package renewal
