// Package dnsnames decides which DNS names and common names workloads may have, and derives those of pods from their
// Services.
//
// Clients that check only host names trust the CA's roots for its own servers, istiod, webhooks and Linkerd's proxies,
// so no workload may have a name of theirs. Some of these names are known only from the clusters. While a cluster
// cannot be read, no name is issued, except from its last state during an API server outage.
//
// # Names of pods and registrations
//
// The server never takes an SVID's names from a CSR. A pod gets the names of its Services, oldest first. Shorter forms
// than `NAME.NAMESPACE.svc` are not issued, because they are ambiguous. A chosen common name has ASCII letters, digits,
// `_`, `.`, `@`, `-` and spaces. Some clients treat a common name as a host name, so `allow` and `deny` apply to it
// too.
//
// libpq checks a DNS name with `sslmode=verify-full`. OpenBao checks common names with a `cert` role that has
// `allowed_common_names`, and needs `bundle.pem` written to that role at each reload.
//
// # Names of Certificates
//
// A cert-manager Certificate chooses its names, and only its namespace identifies it; see [Tenant]. The names of a
// namespace's webhooks, which no SVID gets, are released to the Certificates of that namespace.
//
// # Derived common names
//
// A derived name is `spiffe`, followed by the ID's path with a colon for each slash. It leaves out the trust domain, so
// that it survives a migration.
//
//   - The name has at most 63 bytes, which is PostgreSQL's limit. It is not a host name, and never begins with
//     `system:`.
//   - A name that would be longer, or have capitals, is put in lower case and cut to at most 29 characters. It then
//     gets `::` and the first 32 hexadecimal digits of the path's SHA-256 hash.
//
// If the issuer's chain has name constraints on subjects, SVIDs get no common name.
//
// With `defaultCommonName: dns`, an SVID has its first DNS name of at most 64 characters as its common name, or no
// subject.
//
// # Reserved names
//
// Reserved names are those with which a workload could impersonate a part of the control plane. Any wildcard that
// covers one is reserved too.
//
//   - The servers: `serverNames`, the host of `jwt.issuer`, and the Services `chancery` and `chancery-*`.
//   - Former servers: the `serverNames` that each replica had earlier, which it keeps in the file `server-names` in its
//     state directory. A new replica does not know them, so add them to `deny`.
//   - istiod: the Services `istiod`, `istiod-*` and `istio-pilot`, and `publishing.istio.dnsNames`.
//   - Kubernetes: `kubernetes.default`, the API server's host, and the Services and URLs of admission webhooks,
//     conversion webhooks and APIServices; also every `*.NAMESPACE.svc`.
//   - Linkerd: every name with `serviceaccount.identity`.
//
// The server needs further rights to learn these names. The chart grants them with `dnsNames.enabled`.
//
// The server cannot see the webhooks of a cluster that has neither `kubeconfig` nor `inCluster`, so it cannot reserve
// their names. If the config has such a cluster, the server issues no Service's name, and does not start with
// `services: true`. The admin must list the hosts of that cluster's webhook URLs in `deny`.
package dnsnames
