package issuelog

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/chancery-project/chancery/internal/collect"
)

// TileWidth is the number of hashes in a full tile, and of entries in a full bundle (C2SP tlog-tiles).
const TileWidth = 256

// TileTree is the right edge of a Merkle tree (RFC 6962): all that is needed to append to it.
type TileTree struct {
	Size   int64
	Levels [][]tlog.Hash // by level, the hashes in its last tile, which is not full
	Bundle []byte        // the entries in the last bundle, which is not full
}

// FullTile is called for each tile that an append fills.
type FullTile func(level int, n int64, hashes []tlog.Hash) error

// Add appends the hash of a leaf.
func (t *TileTree) Add(h tlog.Hash, full FullTile) error {
	t.Size++
	return t.add(0, h, full)
}

// AddTile appends a full tile of leaves by their root hash. The size must be a multiple of TileWidth.
func (t *TileTree) AddTile(h tlog.Hash, full FullTile) error {
	if len(t.Levels) == 0 {
		t.Levels = append(t.Levels, nil)
	}
	t.Size += TileWidth
	return t.add(1, h, full)
}

// add appends a hash to a level. If that fills the level's tile, it calls full, and carries the tile's root to the next
// level.
func (t *TileTree) add(level int, h tlog.Hash, full FullTile) error {
	for ; ; level++ {
		if level == len(t.Levels) {
			t.Levels = append(t.Levels, nil)
		}
		t.Levels[level] = append(t.Levels[level], h)
		if len(t.Levels[level]) < TileWidth {
			return nil
		}
		if err := full(level, t.Tile(level)-1, t.Levels[level]); err != nil {
			return err
		}
		h = perfect(t.Levels[level])
		t.Levels[level] = t.Levels[level][:0:0] // fresh memory: the filled tile may be in use
	}
}

// Tile returns the number of the last tile of a level.
func (t *TileTree) Tile(level int) int64 { return t.Size >> (8 * (level + 1)) }

// perfect returns the root of a tree whose size is a power of two.
func perfect(hashes []tlog.Hash) tlog.Hash {
	hs := slices.Clone(hashes)
	for n := len(hs); n > 1; n /= 2 {
		for i := range n / 2 {
			hs[i] = tlog.NodeHash(hs[2*i], hs[2*i+1])
		}
	}
	return hs[0]
}

// Root returns the hash of the whole tree: its perfect subtrees joined, the smallest first.
func (t *TileTree) Root() tlog.Hash {
	var root tlog.Hash
	have := false
	for _, hs := range t.Levels {
		for n := len(hs); n > 0; {
			width := n & -n // the lowest set bit: the size of the last perfect subtree
			sub := perfect(hs[n-width : n])
			if have {
				root = tlog.NodeHash(sub, root)
			} else {
				root = sub
				have = true
			}
			n -= width
		}
	}
	if !have {
		return sha256.Sum256(nil) // of the empty tree
	}
	return root
}

// Clone returns a deep copy.
func (t *TileTree) Clone() *TileTree {
	return &TileTree{Size: t.Size, Bundle: slices.Clone(t.Bundle), Levels: collect.Map(t.Levels, slices.Clone)}
}

// numberPath formats a tile number as a path: 1234067 is x001/x234/067.
func numberPath(n int64) string {
	s := fmt.Sprintf("%03d", n%1000)
	for n /= 1000; n > 0; n /= 1000 {
		s = fmt.Sprintf("x%03d/%s", n%1000, s)
	}
	return s
}

// partial is added to the path of a tile or bundle that is not full.
func partial(width int) string {
	if width == TileWidth {
		return ""
	}
	return fmt.Sprintf(".p/%d", width)
}

// TilePath returns the path of a tile with a number of hashes.
func TilePath(level int, n int64, width int) string {
	return fmt.Sprintf("tile/%d/%s%s", level, numberPath(n), partial(width))
}

// BundlePath returns the path of a bundle with a number of entries.
func BundlePath(n int64, width int) string { return "tile/entries/" + numberPath(n) + partial(width) }

// EncodeHashes returns the bytes of a tile.
func EncodeHashes(hashes []tlog.Hash) []byte {
	b := make([]byte, 0, len(hashes)*tlog.HashSize)
	for _, h := range hashes {
		b = append(b, h[:]...)
	}
	return b
}

// DecodeHashes reads a tile of the given width.
func DecodeHashes(b []byte, width int) ([]tlog.Hash, error) {
	if len(b) != width*tlog.HashSize {
		return nil, fmt.Errorf("it has %d bytes; %d hashes take %d", len(b), width, width*tlog.HashSize)
	}
	hashes := make([]tlog.Hash, width)
	for i := range hashes {
		copy(hashes[i][:], b[i*tlog.HashSize:])
	}
	return hashes, nil
}

// CutEntry takes one entry off a bundle or a frame.
func CutEntry(b []byte) (entry, rest []byte, ok bool) {
	if len(b) < 2 {
		return nil, b, false
	}
	n := int(binary.BigEndian.Uint16(b))
	if len(b)-2 < n {
		return nil, b, false
	}
	return b[2 : 2+n], b[2+n:], true
}
