// Package vault has issuers signed by the sign-intermediate endpoint of Vault's or OpenBao's PKI secrets engine. It
// authenticates with a token file, a Kubernetes service account, an AppRole or a client certificate.
//
// The token file must be private. A token obtained by logging in is revoked after the call.
//
// # Credentials and the engine
//
// To avoid a lockout, a refused secret ID is retried only every 35 minutes. A listener that requires a client
// certificate needs `clientCertificate` and `clientKey` with any login method.
//
// The engine's roles do not restrict the CA certificates that the token's holder can obtain. For the parent of a fleet,
// the engine's CA needs a path length of at least 2. The engine refuses an issuer that would outlive its own CA, unless
// its leaf_not_after_behavior is truncate.
package vault
