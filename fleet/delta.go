package fleet

import (
	"crypto/sha256"
	"fmt"
	"sync"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/trust"
)

// This file lets the parent send only what has changed in its state. A delta is a Zstandard frame whose dictionary is
// the previous state on the same stream. The signature covers the whole state, so a delta needs no trust of its own.

// dictionaryID is the Zstandard dictionary ID of the previous state.
const dictionaryID = 1

// responses encodes one state for all streams. They share the result, because gRPC would take a buffer of 1 MB for each
// message that a stream has yet to deliver.
type responses struct {
	whole *adminv1.FollowResponse
	sum   [sha256.Size]byte // of whole.State

	mu      sync.Mutex
	encoded map[[sha256.Size]byte]mem.SliceBuffer // by the previous state's sum, or zero for none; guarded by mu
}

func newResponses(whole *adminv1.FollowResponse) *responses {
	return &responses{whole: whole, sum: sha256.Sum256(whole.GetState()), encoded: map[[sha256.Size]byte]mem.SliceBuffer{}}
}

// after returns the encoded message for a stream whose last message was previous: a delta, or the whole state if
// previous is nil.
func (r *responses) after(previous *responses) (out mem.SliceBuffer, err error) {
	var base [sha256.Size]byte
	if previous != nil {
		base = previous.sum
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if out = r.encoded[base]; out != nil {
		return out, nil
	}
	message := proto.CloneOf(r.whole)
	if previous != nil {
		message.State, err = makeDelta(previous.whole.GetState(), r.whole.GetState())
		if err != nil {
			return nil, err
		}
	}
	r.encoded[base], err = proto.Marshal(message)
	return r.encoded[base], err
}

// makeDelta compresses next with previous as the dictionary. The window covers both, so that any part of previous can
// be referred to.
func makeDelta(previous, next []byte) ([]byte, error) {
	window := zstd.MinWindowSize
	for window < len(previous)+len(next) {
		window *= 2
	}
	w, err := zstd.NewWriter(nil, zstd.WithEncoderDictRaw(dictionaryID, previous), zstd.WithWindowSize(window),
		zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedBetterCompression)) // finds distant matches
	if err != nil {
		return nil, err
	}
	return w.EncodeAll(next, nil), nil
}

// applyDelta returns the whole state. The first message of a stream is not a delta.
func applyDelta(previous, received []byte) ([]byte, error) {
	if previous == nil {
		return received, nil
	}
	r, err := zstd.NewReader(nil, zstd.WithDecoderDictRaw(dictionaryID, previous), zstd.WithDecoderConcurrency(1),
		zstd.WithDecoderMaxMemory(2*trust.MaxParentState))
	if err != nil {
		return nil, err
	}
	defer r.Close()
	whole, err := r.DecodeAll(received, nil)
	if err != nil {
		return nil, fmt.Errorf("reading a change of the parent's state: %w", err)
	}
	return whole, nil
}
