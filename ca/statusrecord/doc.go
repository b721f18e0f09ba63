// Package statusrecord exchanges status records between the replicas of a CA. Each replica writes one
// record to the store and reads all others. A record holds a heartbeat, the acknowledged document version, the issuance
// log's checkpoint, the revoked certificates in that log, and rotation evidence.
//
// Records are authenticated with the sealing key and bound to the trust domain and replica, so write access to the
// store allows only deleting a record or replaying an old one. Records outlive their replicas: the others keep and
// restore them, so that a revoked certificate never becomes valid again.
//
// Records that fail authentication or strict decoding are rejected. A second process that writes under this replica's
// name is reported as an error.
//
// A record can grow by optional named fields (fields.go). Package migrate converts the records of earlier versions.
package statusrecord
