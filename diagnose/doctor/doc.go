// Package doctor diagnoses a server or an agent on its own machine, for `chancery doctor`.
//
// It queries a running server, and reads the files of a stopped one. It writes no file, takes no lock and tries no PIN.
// Anything that it cannot check is reported as a finding.
//
// # Limits
//
// With `--offline`, the command reads a copy of the state and takes no lock. It leaves out two checks:
//
//   - It does not open a PKCS#11 token while the server is down, because each wrong PIN counts towards locking the
//     token.
//   - It does not verify the whole issuance log. Use `chancery log verify` for that.
package doctor
