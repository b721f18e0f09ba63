// Package audit writes the audit log: a file of JSON lines, each durable before the action that it announces.
//
// Append returns once its line is synced to disk. Concurrent callers share a sync (group commit), and syncs are at
// least a millisecond apart, so a lone caller does not wait and the cost under load is shared. AppendAsync queues a
// line for the next commit without waiting, for events that have already happened.
//
// If a write or sync fails, every waiting Append fails, and the next call reopens the file. A Record never contains
// tokens or keys, and its fields are shortened to fixed limits.
//
// # Records
//
// An intent has the serial, the identity, the requester and a hash of the bytes to be signed. A CRL has an intent too.
// A crash truncates at most one line. A jwt record precedes the signing of a token, with spiffe_id, audiences, jti,
// kid, not_after and requester. Each change of the JWT keys is an admin record.
//
// An admin record has these fields:
//
//   - actor is unix:USER, a remote admin's name, or "server NAME" after SIGHUP. --as adds a name in front.
//   - action is the method of the admin API. Commands that need a stopped server or none have InitAuthority,
//     ImportState, RecoverState and MoveState, and their target is the trust domain.
//   - target is the name, ID or serial in the request. For a reload, it lists the keys that changed.
//   - change is the request as a JSON string, without files, and shortened to 4 KiB. For a reload, it has the values
//     that were added and removed at each key.
//   - outcome is pending, succeeded, failed or unknown. It can also be read or dry-run, which have only one record.
//   - detail is a description for people, and the error in the second record.
//
// A change that is refused at once has one record, without target and change. Frequent reads, and dry runs of `chancery
// registration apply`, are noted as a read once an hour, without action. `chancery log events -o json` prints each
// record with its replica.
//
// Refusals beyond the allowance are counted, in one record for each reason and minute. The admin API records up to 60
// refusals in 10 minutes for each reason.
//
// # Files
//
// The file is rotated to FILE.TIME.zst at least daily, and whenever it reaches 64 MiB or a 64th of the disk. Records
// are kept for the longer of logs.retention and profile.maxTTL. FILE.admin keeps a copy of every admin record forever,
// so a search for them finds all, even after logrotate has moved the file or used copytruncate. Any other search uses
// FILE.starts to name the periods that were moved away or deleted, and exits with 2.
//
// # Standard output
//
// A record is copied to standard output once it is on disk. A gap record has the number of dropped lines in the field
// dropped. Lines that still wait when a server stops count as a gap at its next start; after a crash, they are not
// counted. Only the file has the records of commands that ran while the server was stopped.
package audit
