package evidence

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
)

// This file derives the IDs of consumers and the keys of pods.

// hash derives a consumer ID from the fields that identify the consumer. Replicas compare these IDs, so the inputs must
// not change.
func hash(parts ...string) uint64 {
	b := make([]byte, 0, 256)
	for _, p := range parts {
		b = append(binary.AppendUvarint(b, uint64(len(p))), p...)
	}
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:8])
}

// Agent returns the consumer ID of an agent with a table. It includes the authenticated identity, so that no agent can
// report for another.
func Agent(identity string, id []byte) uint64 { return hash("agent", identity, string(id)) }

// bearerID returns the consumer ID of a client without a pod, which is known only by its certificate.
func bearerID(serial string) uint64 { return hash("serial", serial) }

// severalPods is the pod key of an agent whose table has moved between pods. One of them terminating proves nothing
// about the others.
const severalPods = math.MaxUint64

// PodKey returns the key of a pod, given as in Client.Pod, or 0 for none.
func PodKey(hash []byte) uint64 {
	if len(hash) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(hash)
}
