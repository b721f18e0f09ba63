// Package log implements `chancery log`, which verifies and searches issuance logs and proves inclusion in them.
//
// It never writes to a log. If a log cannot be read, the result is reported as INCOMPLETE with exit code 2.
//
// # Verification
//
// The command verify recomputes the tree, and checks each certificate against its intent. A log that does not continue
// from the saved checkpoint is a fork. With --admin, the servers run the searches and build the proofs, but the
// caller's machine verifies everything, in a temporary directory as large as the log. Without --key, it trusts the log
// key that the server reports.
//
// An agent shows its last consistent checkpoints at /checkpoints on its metrics address.
package log
