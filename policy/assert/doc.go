// Package assert parses PolicyTest documents, expands their assertions into requests, and checks decisions against
// them.
//
// Parsing is strict, and an assertion that expands to no request is an error. The caller reads the files and makes the
// decisions.
//
// # The PolicyTest document
//
// The paths in `files` are absolute or relative to the test's file, and default to that file. `jwks` maps each issuer
// to a file with the keys that a server would fetch. `trustDomain`, `trustDomainAliases`, `rootNamespace` and
// `defaultNamespace` describe the mesh, and `linkerd` has the policy keys of a server's linkerd group. An assertion has
// these fields:
//
//   - `name`: description.
//   - `to`: `NAMESPACE/WORKLOAD:PORT`, with the workload's own port.
//   - `from`: the caller: a SPIFFE ID with or without its scheme, `NAMESPACE/ACCOUNT` in the local trust domain, a DNS
//     identity, `tls` (TLS without a client certificate) or `plaintext`.
//   - `protocol`: `http`, `tcp` or `ztunnel`. Default: the port's, else `http`.
//   - `methods`, `paths`, `host`: default: `GET`, `/`, `WORKLOAD.NAMESPACE`.
//   - `service`: the Service that a waypoint is called for. Default: the one that `host` names.
//   - `headers`: request headers. Each name has a string or a list of strings.
//   - `claims`: simulates a signed, unexpired token with these claims. Its issuer and audience are still checked. The
//     field is ignored if no RequestAuthentication applies.
//   - `token`: a complete JWT. It is sent in the header or parameter that its issuer's rule reads. The test fails if
//     the issuer's keys are missing.
//   - `sourceIP`, `remoteIP`, `destinationIP`, `sni`: connection attributes.
//   - `external`: the CUSTOM provider's answer: `allow` or `deny`.
//   - `want`: `allow`, `deny`, or `ask` (the provider decides).
//   - `by`, `rule`: the policy that must decide (`[KIND ]NAMESPACE/NAME` or `none`), and the index of its rule, from 0.
//   - `why`: text that the reason must contain. It is matched against `decision.why` of `-o json`, which is shorter
//     than the printed reason.
//   - `linkerd`: decide the request as Linkerd's proxy would.
//   - `labels`: the metric labels that Linkerd's proxy must report, such as `{route_name: api}`.
package assert
