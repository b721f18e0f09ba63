// Package lint finds likely mistakes in valid policies, such as rules that never decide, identities that cannot exist,
// exclusions that admit plaintext, and denials that match more or less than they appear to. Each lint has an ID, which
// docs/traffic/policy.md explains.
//
// Rules are compared as each enforcer sees them, with aliases expanded and invisible fields dropped. Lints that need
// workloads report nothing without them.
//
// # Details of the lints
//
//   - `former-domain` needs a server, with `-c` or `--admin`.
//   - `plaintext-admitted` is also corrected by adding `principals: ["*"]`.
//   - `deny-widened` and `allow-dropped` also apply to ztunnel, with `--ztunnel`. So does `ignored`, for a required
//     token.
//   - `unresolved` finds references to a missing Server or route, and to a missing or invalid authentication.
//   - `ignored` also finds a PeerAuthentication that loses to an older one.
//   - `no-provider` warns because the requests that the policy matches are denied.
//   - `same-token-location` is corrected with `fromHeaders`, `fromParams` or `fromCookies`.
//   - `path-evades` applies only with `policy.compat: istio`, and never at a gateway without `keep-paths`. It also finds
//     a path with a character such as `@`, which `%40` bypasses.
//   - `host-evades` finds a host that is only a port, such as `*:8080`. With `policy.compat: istio` it finds a host
//     without its port, except at a gateway. For a wildcard such as `*.example`, each host must then be listed.
//   - `not-compared` marks a rule with over 256 combinations of `from` and `to`, which `shadowed-rule` and
//     `allow-denied` skip.
package lint
