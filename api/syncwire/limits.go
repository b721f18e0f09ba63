package syncwire

import "google.golang.org/grpc/mem"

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
