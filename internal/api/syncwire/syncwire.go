// Package syncwire declares what both sides of the Sync stream must agree on beyond its messages: the capabilities that
// an agent announces, and the size limits. Released agents and servers depend on these values, so none may change.
package syncwire

import "google.golang.org/grpc/mem"

// The capabilities of an agent, as bits of SyncRequest.reads. Each stands for a part of an update that older agents
// would ignore.
const (
	// ReadsMigrationBundles stands for Bundle.kin. An agent without it counts as behind during a migration.
	ReadsMigrationBundles = 1
	// ReadsPorts stands for the port policies of a set. An agent without it gets them as DENY policies.
	ReadsPorts = 2
	// ReadsJWT stands for SyncUpdate.jwt.
	ReadsJWT = 4
	// ReadsQueries stands for SyncUpdate.queries.
	ReadsQueries = 8
	// ReadsFollowed stands for Bundle.followed_roots.
	ReadsFollowed = 16
	// ReadsPodNames stands for SyncUpdate.pod_names.
	ReadsPodNames = 256
	// ReadsKeyHistory stands for SignedBundle.key_history. An agent without it holds a rotation of the bundle key.
	ReadsKeyHistory = 512
	// ReadsMeshTLS stands for the TLS settings in mesh.Settings, and for mesh.Outside.TLSOnly and RegistryOnly.
	ReadsMeshTLS = 1024
)

// FullCRLsHeader is the metadata key by which an agent announces that it accepts updates with full CRLs. This
// capability is not a bit of SyncRequest.reads, because the server sends the first update before it reads a request.
const FullCRLsHeader = "chancery-full-crls"

// Limits on a request. The server closes the stream of an agent that exceeds one.
const (
	// MaxServed is the number of SVIDs that an agent may report.
	MaxServed = 1000
	// MaxMarkMAC is the size in bytes of a high-water mark's MAC.
	MaxMarkMAC = 64
	// MaxQueries is the number of unanswered queries on a stream, and so of answers in a request.
	MaxQueries = 4
	// MaxAnswerBytes is the size of one answer's report.
	MaxAnswerBytes = 128 << 10
)

// MaxBatch limits the bytes that one resource type contributes to an update.
const MaxBatch = 4 << 20

// Batch collects the encoded resources of one type for one update. It does not copy them, so streams share the bytes.
type Batch struct {
	Parts mem.BufferSlice
	size  int
}

// Add appends the parts of one resource, or returns false if the batch would exceed MaxBatch.
func (b *Batch) Add(parts ...mem.Buffer) bool {
	size := b.size + mem.BufferSlice(parts).Len()
	if size > MaxBatch {
		return false
	}
	b.Parts = append(b.Parts, parts...)
	b.size = size
	return true
}

// PodRegistration is the registration that a node agent names to request one of a pod's registrations.
const PodRegistration = "pod"
