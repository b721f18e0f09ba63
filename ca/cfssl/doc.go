// Package cfssl converts the signing profiles in a cfssl config file to profiles of package ca.
//
// Settings are decoded strictly into the types of cfssl's config package, which also resolves the usage names.
// config.LoadConfig is not used: it ignores unknown fields and misspelt usages, logs, and reads the files and
// environment variables that auth keys refer to.
//
// A setting that would change its meaning is an error that names the field and the reason: CA certificates, extensions
// from CSRs, fixed dates, unsupported usages, name filters, remote signers and lifetimes above the limit. An imported
// profile never grants more than the original.
//
// # Differences from cfssl
//
// The conversion omits CSRWhitelist, auth_key, prev_auth_key and lint_error_level, with a comment. The default backdate
// is 1m instead of 5m.
package cfssl
