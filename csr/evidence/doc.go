// Package evidence tracks this server's consumers: which bundle each trusts, and from which issuers it may hold
// certificates. From that it derives two sets for the replica's status record: the consumers that are behind the
// document's goal, and those that other replicas list as behind but are known here to have caught up.
//
// An agent counts by its reports, plus each certificate issued to it since. A client without an agent counts by the
// responses it was sent: a later call shows that the previous response arrived. A consumer is tracked until the last
// certificate it may hold expires, unless its pod has terminated or it can never renew. Consumers beyond the limit are
// waited for anonymously. During a root rotation, a client that is alive but does not renew counts for longer.
//
// A consumer is in the journal before it gets a certificate, so a crash loses none.
//
// Silence is never an acknowledgement. No certificate expires later than announced to the other replicas, as long as
// they can be reached. Issuance waits for the store only for a certificate with an unusually long lifetime.
package evidence
