// Package follow keeps the bundle of a SPIRE deployment in the same trust domain up to date in the authority document,
// so that workloads can move between the two CAs one at a time.
//
// SPIRE's roots and JWT keys verify workloads to each other. They never sign, and authenticate nobody to a server, nor
// a server to anybody. Every change is audited before it is stored, and so is every refusal.
//
// # Updates
//
// The leader fetches SPIRE's bundle endpoint every minute. It verifies the first fetch with the roots in the file that
// the admin supplied. "chancery spire share --watch" also passes on SPIRE's new roots and keys, and "chancery spire
// follow FILE --watch" follows a file that another program keeps current. If SPIRE revokes a root or key, the next
// fetch removes it.
//
// Chancery's bundle endpoint serves the roots and keys of both CAs until the drop. After the drop, "chancery spire
// share --watch" exits.
//
// Chancery never accepts SPIRE's SVIDs from an admin or a broker, or as the credential for a renewal. It keeps SPIRE's
// roots out of roots.pem and the published objects, because clients verify its servers with those.
//
// # Rotations of Chancery's root
//
// The gate spire waits until SPIRE's bundle has the new root, and then gives SPIRE's agents time to fetch it. That time
// is 15 s or rotation.readers, whichever is longer. After a compromise, the gate waits too, until an admin overrides it
// or the deadline passes. A new JWT key does not wait.
//
// The old root stays in SPIRE's bundle afterwards. Chancery recognizes its own former roots and keys there, and does
// not trust them again.
//
// # A root above both CAs
//
// If both CAs are under one root, Chancery takes only the JWT keys from SPIRE's bundle. SPIRE's workloads need that
// root, so a rotation cannot remove it before the drop, unless it is compromised. An agent without the CA pin then
// cannot tell Chancery's servers from holders of SPIRE's SVIDs. If the roots are separate, an agent never accepts an
// SVID from SPIRE as a server.
package follow
