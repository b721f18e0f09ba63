// Package trust implements `chancery trust`: the commands for trusted roots, federated bundles and migrations.
//
// # JSON output
//
// `chancery trust list -o json` prints time and a list domains. These fields of a domain need an explanation:
//
//   - standing is own, kin for this CA's other domain during a migration, former for a domain that it has left, or
//     federated.
//   - The id of each of the roots is its subject key identifier, and jwtKeys has the IDs of the JWT keys.
//   - bundleKey is the pin, if the domain's CA is a Chancery.
//   - since is when the server stored the bundle, and from is the URL that it came from, or the admin who imported it.
//   - trouble is the error, if the stored bundle cannot be read.
//   - relationship describes how the bundle is fetched, and has the error of the last try.
//
// `chancery trust diff -o json` prints trustDomain, the removed roots as gone, and the added roots as came. The field
// same is true if there are none of either. `chancery trust import -o json` prints gone too.
package trust
