// Package issuelog implements the issuance log: an append-only Merkle tree of every intent to sign and every
// certificate, with signed checkpoints, in a local directory in the C2SP tlog-tiles layout. docs/reference/log.md
// describes the files.
//
// Write appends entries to a journal, as part of the audit log's group commit. Once a second the journal is moved into
// the tree and a checkpoint is signed. Open recovers from a crash with the same code, so a process crash loses no
// confirmed entry. A machine crash can lose the last second or two, whose intents are in the audit log.
//
// Only Create creates a log. Open fails if the tiles do not match the checkpoint, or if a journal is corrupt anywhere
// but at its end. If a reboot explains the corruption, the entries before it are kept and the journal is saved as
// journal.N.lost.
package issuelog
