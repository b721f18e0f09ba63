// Package lint finds likely mistakes in valid policies, such as rules that never decide, identities that cannot exist,
// exclusions that admit plaintext, and denials that match more or less than they appear to. Each lint has an ID, which
// docs/reference/policy.md explains.
//
// Rules are compared as each enforcer sees them, with aliases expanded and invisible fields dropped. Lints that need
// workloads report nothing without them.
package lint
