// Package istio parses Istio's AuthorizationPolicy, PeerAuthentication and RequestAuthentication (security.istio.io)
// into the policy model. The commands, the admission webhook and the cluster watch all use it, so they accept the same
// objects.
//
// It rejects what Istio's validation and CRD schemas reject, as well as unknown fields and patterns that no enforcer
// can express. Envoy must accept everything that this package accepts: a set that does not compile is refused as a
// whole, so one bad field would block all later changes to a workload. The package does not know which workloads and
// providers exist.
//
// # Versions
//
// The package reads `security.istio.io/v1` and `v1beta1`.
//
// # Differences from Istio
//
// In some cases Istio 1.32 allows a request that its policies appear to deny. Chancery denies such a request. The
// setting `policy.compat: istio` adopts Istio's result only for the spellings of a request.
//
// These differences apply on ztunnel:
//
//   - `trustDomains` or `source.trustDomain` with a leading `*`, and most `trustDomains` beside wildcard `principals`.
//     Istio: an ALLOW rule never matches, and a DENY rule matches more. Chancery: enforced as written; `*x` matches the
//     local, alias and federated domains.
//   - `source.serviceAccount` in `when`. Istio: treated like an HTTP field. Chancery: enforced.
//   - CUSTOM. Istio: ignored. Chancery: denies what it matches.
//   - Port DISABLE under inherited STRICT. Istio: stays STRICT. Chancery: accepts plaintext, like Envoy.
//
// On Envoy, whatever restricts also matches a request's other spellings, and an ALLOW matches a method only in the case
// that it names. See [policy.Spellings].
//
// These apply on every proxy:
//
//   - `namespaces: ["*a"]`. Istio: also matches a service account whose name ends in `a`, because `*` spans slashes.
//     Chancery: matches only the namespace.
//   - `cluster.local` in principals. Istio: the local domain. Chancery: the same, unless a federated domain has that
//     name.
//   - Invalid object that bypasses the webhook. Istio: ignored. Chancery: fails closed.
//   - HTTP provider on a TCP port. Istio: not called. Chancery: denies what the policy matches.
//   - A CUSTOM provider whose name starts with another provider's name. Istio: called for the policies of both.
//     Chancery: called only for its own policies.
//   - Symmetric (`oct`) keys from a `jwksUri`. Istio: used. Chancery: dropped, because anyone who fetches them could
//     forge tokens.
//   - `issuer` in OpenID discovery. Istio: not checked. Chancery: must match the rule.
//   - `istio.io/rev`. Istio: only that revision enforces the object. Chancery: always enforced.
//
// Chancery rejects these, which Istio accepts:
//
//   - `namespaces` with an inner `*` or a `/`
//   - IPv4-mapped addresses (`::ffff:1.2.3.4`) and addresses with a zone
//   - Path templates that Envoy would reject
//   - Invalid names in `request.headers[...]`, and `request.auth.claims[a][]`
//   - An HTTPRoute in `targetRefs`, which Istio accepts only with an experimental feature flag
//
// These behaviors are the same as in Istio, but easy to miss:
//
//   - If a request repeats a header, a rule matches when any one of its values does (Envoy 1.40). A single value that
//     contains commas must match as a whole.
//   - `namespaces: ["sa"]` also matches the namespace `ns`, because `/ns/ns/sa/x` contains `/ns/sa/`.
//   - CORS preflight requests skip token verification, also with `presence: REQUIRED`.
//   - `presence: REQUIRED` has no effect on a TCP port or on ztunnel.
//   - If any rule is required, every rule checks the tokens in its locations, in the order of the issuers' names.
//     Policies see the claims of the last token.
//   - On ztunnel, a DENY rule with only HTTP fields denies every connection.
//   - Envoy treats `..;x` in a path as `..`.
package istio
