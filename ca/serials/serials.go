// Package serials generates the 16 unpredictable bytes of certificate serial numbers, in a way that lets a holder of the
// key describe many of them briefly.
//
// Each value is the AES-256 encryption of a position: a random number for the process, and a counter. Without the key
// the values cannot be told from random ones. With it, a fleet's worth of revoked serials is a few runs of counters,
// where random values would take 16 bytes each.
package serials

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"sync/atomic"
)

// Size is the length of a value.
const Size = aes.BlockSize

// maxIndex is higher than any counter gets. A value from another key almost always decrypts to a higher index, which is
// how Locate recognizes it.
const maxIndex = 1 << 40

// Key is the secret of a sequence.
type Key [32]byte

// Position locates a value in the sequences of a key.
type Position struct{ Run, Index uint64 }

// Cipher converts between positions and values. It is safe for concurrent use.
type Cipher struct{ block cipher.Block }

// Cipher returns the key's cipher.
func (k Key) Cipher() Cipher {
	block, _ := aes.NewCipher(k[:]) // the size is valid
	return Cipher{block}
}

// Put writes the value of a position to the first Size bytes of dst.
func (c Cipher) Put(dst []byte, p Position) {
	binary.BigEndian.PutUint64(dst, p.Run)
	binary.BigEndian.PutUint64(dst[8:], p.Index)
	c.block.Encrypt(dst, dst)
}

// Locate returns the position of a value of Size bytes, or false if no sequence of this key generated it.
func (c Cipher) Locate(value []byte) (Position, bool) {
	var plain [Size]byte
	c.block.Decrypt(plain[:], value)
	p := Position{binary.BigEndian.Uint64(plain[:]), binary.BigEndian.Uint64(plain[8:])}
	return p, p.Index < maxIndex
}

// Sequence generates values that never repeat. It is safe for concurrent use.
type Sequence struct {
	cipher Cipher
	run    uint64
	next   atomic.Uint64
}

// New starts a sequence. Several may share a key.
func New(k Key) *Sequence {
	var run [8]byte
	rand.Read(run[:])
	return &Sequence{cipher: k.Cipher(), run: binary.BigEndian.Uint64(run[:])}
}

// Next writes the next value to the first Size bytes of dst.
func (s *Sequence) Next(dst []byte) { s.cipher.Put(dst, Position{s.run, s.next.Add(1)}) }
