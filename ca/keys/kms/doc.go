// Package kms stores keys in AWS KMS, Google Cloud KMS or Azure Key Vault. The service generates each key and never
// exports it; each signature is a remote call.
//
// Each service needs its build tag (awskms, gcpkms, azurekms), because the SDKs would make up most of the binary. They
// are in this module because a separate one would need a second main package. Without the tag, Open returns an error.
//
// Credentials come from the SDK's usual sources: workload identity, the environment, or a file named in the URI.
// Credentials in the URI itself are rejected, as are keys outside its region, key ring or vault.
//
// # Quotas
//
// All replicas share `quota` equally, and a stopped replica keeps its share until it is forgotten. With HSM keys,
// Google may throttle above about 11 signatures a second. On Azure, the default for RSA keys is a quarter of the usual
// one.
//
// Only the service's own refusal counts as throttling. An outage fails the key's health check, with its cause.
//
// # Key policies and deletion
//
// On AWS with `role`, each key gets a policy that lets only that role sign, and lets the account's admins manage the
// key. On Google and Azure, the account's settings decide how long a deleted key can be recovered.
//
// # Testing a real service
//
// Set CHANCERY_TEST_AWSKMS, CHANCERY_TEST_GCPKMS or CHANCERY_TEST_AZUREKMS to its URI, and run `go test -tags TAG -run
// ForReal ./ca/keys/kms`.
package kms
