// Package machine enrolls machines outside Kubernetes, authenticates them, and serves the admin API for machines and
// join tokens.
//
// A credential is spent in the same change that stores its machine, so it is single-use across replicas. A call is
// first checked against this replica's copy: only one with a valid credential can cause a write.
//
// A machine enrolls a key of its own, and then authenticates with short-lived tokens that it signs. It does not renew
// by certificate, because its certificate would expire while it is switched off for a long time. A TPM's challenge is a
// MAC under the sealing key, so any replica can check the answer.
//
// A [Registry] joins the parts: the [Enroller], the [Authenticator] and the admin [Service].
//
// # Enrollment
//
// Each kind of method implements the interface verifier, in a file such as method_oidc.go. A new kind needs such a
// file, and its group of the config: a field of [MethodConfig], with an entry in the list kinds below that.
//
// A join token holds the server's address, the trust domain, the CA pin and a secret. The machine verifies the server
// before it sends the secret, and the server stores only its hash. A repeated join with the same state directory works
// even if the server has already accepted the token. The command also reads the token from standard input or from
// CHANCERY_JOIN_TOKEN. Machines verify the server's SPIFFE ID, so its address need not be in serverNames.
//
// A replica accepts 50 enrollments a second, in bursts of 100, and join retries. Enrollment needs the store; renewal
// does not. A method's lifetime ends the enrollment, but the machine's SVIDs may last longer.
//
// # Evictions and blocks
//
// An eviction returns when every replica refuses the machine. It also deletes the unused join tokens for that name.
// Evictions and blocks survive a restore, provided that the store still has them. A block prevents enrollment by a
// method, and does not affect enrolled machines. What is blocked depends on the evicted machine's method:
//
//   - For OIDC without a name, nothing is blocked.
//   - For OIDC with a name and a lifetime, as for CI jobs, only the name is blocked, so the repository's other jobs
//     enroll.
//   - For any other OIDC or certificate method with a name, the name is blocked, and the subject in other methods. The
//     other VMs of the same service account still enroll.
//   - For a certificate without a name, an EC2 instance or a TPM, the name and the subject are blocked.
//   - With --block-subject, the name is blocked, and the subject in every method. That block is listed with the method
//     *.
//
// # Stale machines
//
// A machine was last seen when it last contacted a server, or else when it enrolled. A contact with another replica, or
// just before a crash, can be missing for an hour. With more than 3,600 machines, it can be missing for one second per
// machine, up to a day.
//
// The leader purges a machine up to a tenth later than machines.purgeAfter, and does not block it. If there are several
// machines and none has connected for half of the period, they may be cut off from the servers, so the period starts
// again.
//
// # Audit records
//
// The audit log has an enrolling record before a machine is stored, and enrolled or denied afterwards. A purge has
// purging and purged. In these records, and in those of the machine's SVIDs, the requester's node is the machine's
// name, and its cluster is @machines.
package machine
