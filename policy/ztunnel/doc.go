// Package ztunnel compiles a policy set into istio.security.Authorization messages for ztunnel, which sees only
// identities, addresses and ports.
//
// Package policy decides what happens to fields that ztunnel cannot see; access is never widened. A CUSTOM policy
// denies, because ztunnel cannot call a provider. Dry-run policies are kept apart, because an older ztunnel would
// enforce them.
package ztunnel
