// Package plugged reads a plugged-in issuer from a directory laid out like Istio's cacerts Secret or a
// kubernetes.io/tls Secret.
//
// The directory is polled, because a mounted Secret changes by a symlink swap that file notifications often miss.
//
// # Formats
//
// The key may be PKCS#8, SEC 1 or PKCS#1, and an ML-DSA key needs its seed. The file of roots may be empty or missing
// if the only root is in another file.
//
// # How the server applies changes
//
// After it has rejected the files, a server keeps the last good issuer, also across a restart. A new replica, or one
// that has lost its disk, needs valid files. A valid change has these effects:
//
//   - Another issuer under a trusted root signs once every replica has it and agents have its CRL. A single server, or
//     one whose issuer is about to expire, waits only briefly.
//   - A root or intermediate with the same subject and key and a later expiry replaces the old certificate without a
//     rotation. That includes an intermediate that stands alone in the root file. A renewed root is refused if
//     certificates in use would not verify against it, for example because of a new name constraint.
//   - A root with the same key and another key identifier starts a rotation, as any new root does. The old certificate
//     stays in the bundle until the SVIDs under it have expired.
//   - A removed root that the current issuer does not chain to leaves the bundle at once. If Chancery has issued
//     certificates under it, it stays for 24 hours after the last one, or for `profile.maxTTL` if that is longer.
//
// If all files are replaced while no server runs, the servers start with their saved copy of the old key. If no server
// has a copy, they must activate the new issuer without waiting for workloads to trust it. With several replicas, they
// first wait two minutes in case one of them has the key, and issue nothing during that time.
//
// A server whose config loses `issuer` before a rotation has started has no key. It stays unready until the admin
// restores the setting or rotates to another root.
package plugged
