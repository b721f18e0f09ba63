package verify

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/chancery-project/chancery/ca/issuelog"
)

// maxIntentDistance is how many entries may lie between a pruned intent and its result.
const maxIntentDistance = 4 * issuelog.TileWidth

// recordPruned counts the entries of a pruned bundle. The results that follow it closely may lack their intents.
func (v *verifier) recordPruned(n int64) {
	v.report.Pruned += int64(v.r.width(n))
	v.orphansUntil = (n+1)*issuelog.TileWidth + maxIntentDistance
}

// skip adds a bundle whose entries and leaf hashes were pruned, by its hash in level 1. The checkpoint's root then
// verifies that hash.
func (v *verifier) skip(n int64) error {
	if e := v.earlier; e != nil && e.Size/issuelog.TileWidth == n && e.Size%issuelog.TileWidth != 0 {
		return fmt.Errorf(
			"the earlier checkpoint (size %d) is older than logs.proofRetention and cannot be checked; those in %s can",
			e.Size, filepath.Join(v.r.Dir, issuelog.ArchiveDir))
	}
	if v.r.width(n) != issuelog.TileWidth {
		return errors.New("the log is pruned beyond its checkpoint")
	}
	tile := n / issuelog.TileWidth
	width := int(min(issuelog.TileWidth, v.r.Checkpoint.Size/issuelog.TileWidth-tile*issuelog.TileWidth))
	if name := issuelog.TilePath(1, tile, width); name != v.level1Name {
		data, err := v.r.read(name)
		if err == nil {
			v.level1, err = issuelog.DecodeHashes(data, width)
		}
		v.level1Name = name
		if err != nil {
			return fmt.Errorf("%s: %w", filepath.Join(v.r.Dir, name), err)
		}
	}
	var entries, hashes []upper
	v.entries.AddTile(v.level1[n%issuelog.TileWidth], collect(&entries))
	v.hashes.AddTile(v.level1[n%issuelog.TileWidth], collect(&hashes))
	v.checkUpper(entries, hashes)
	v.recordPruned(n)
	v.recordEarlier()
	return nil
}
