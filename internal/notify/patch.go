package notify

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"hash/maphash"
)

// This file computes and applies binary patches between two versions of a value. A patch is the CRC-32 of its result,
// followed by operations of two kinds, whose numbers are varints:
//
//   - 2*N+1, followed by N bytes, inserts those bytes.
//   - 2*N, followed by an offset, copies N bytes from that offset of the previous value.

// minCopy is the length below which a copy saves nothing.
const minCopy = 8

var (
	errPatch = errors.New("the patch does not fit the previous value")
	seed     = maphash.MakeSeed()
)

// Diff returns a patch that turns one value into another. It is short if they are JSON and share most objects.
func Diff(from, to []byte) []byte {
	// Cut from at each opening brace, and index the pieces by their hash.
	offsets := make(map[uint64]int, min(bytes.Count(from, []byte("{")), 256))
	for at, n := 0, 0; at < len(from); at += n {
		n = nextObject(from[at:])
		offsets[hashObject(from[at:at+n])] = at
	}
	patch := binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(to))
	done := 0 // how many bytes of to the patch covers so far
	// insert covers to[done:end] with literal bytes.
	insert := func(end int) {
		if end > done {
			patch = append(binary.AppendUvarint(patch, uint64(end-done)<<1|1), to[done:end]...)
		}
	}
	// reuse extends a match of from[source:] and to[at:] in both directions, and covers it with a copy if it is long
	// enough.
	reuse := func(source, at int) {
		for source > 0 && at > done && from[source-1] == to[at-1] {
			source--
			at--
		}
		n := 0
		for source+n < len(from) && at+n < len(to) && from[source+n] == to[at+n] {
			n++
		}
		if n >= minCopy {
			insert(at)
			patch = binary.AppendUvarint(binary.AppendUvarint(patch, uint64(n)<<1), uint64(source))
			done = at + n
		}
	}
	reuse(0, 0) // the common prefix
	for at := done; at < len(to); {
		n := nextObject(to[at:])
		if source, ok := offsets[hashObject(to[at:at+n])]; ok {
			reuse(source, at)
		}
		at = max(at+n, done)
	}
	reuse(len(from), len(to)) // the common suffix
	insert(len(to))
	return patch
}

// nextObject returns the offset of the first opening brace after the first byte, or the length.
func nextObject(b []byte) int {
	if i := bytes.IndexByte(b[1:], '{'); i >= 0 {
		return i + 1
	}
	return len(b)
}

// hashObject hashes a piece up to its first closing brace. What follows depends on the object's position in its list.
func hashObject(b []byte) uint64 {
	object, _, _ := bytes.Cut(b, []byte("}"))
	return maphash.Bytes(seed, object)
}

// Patch applies a result of Diff. It fails if the patch is for another value, or if the result exceeds limit bytes.
func Patch(from, patch []byte, limit int) ([]byte, error) {
	if len(patch) < crc32.Size {
		return nil, errPatch
	}
	sum := binary.BigEndian.Uint32(patch)
	to := make([]byte, 0, len(from)+len(patch))
	for patch = patch[crc32.Size:]; len(patch) > 0; {
		op, size := binary.Uvarint(patch)
		n := op >> 1
		if size <= 0 || n > uint64(limit-len(to)) {
			return nil, errPatch
		}
		if patch = patch[size:]; op&1 == 1 {
			if n > uint64(len(patch)) {
				return nil, errPatch
			}
			to = append(to, patch[:n]...)
			patch = patch[n:]
			continue
		}
		source, size := binary.Uvarint(patch)
		if size <= 0 || source > uint64(len(from)) || n > uint64(len(from))-source {
			return nil, errPatch
		}
		to = append(to, from[source:source+n]...)
		patch = patch[size:]
	}
	if crc32.ChecksumIEEE(to) != sum {
		return nil, errPatch
	}
	return to, nil
}
