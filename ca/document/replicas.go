package document

import (
	"fmt"
	"time"
)

// Leader names the replica that holds the lease. Its term is a fencing token that grows with each change of leadership.
type Leader struct {
	Replica string `json:"replica"`
	Term    uint64 `json:"term"`
}

// epochBits is the number of low bits that count changes in a version or CRL number. The bits above hold the epoch,
// which counts restores. Bundle generations use half as many low bits.
const epochBits = 32

// Reissue returns an exported document as the first version of a new epoch, above both its own version and seen, the
// highest version that is known to have existed. CRL numbers and bundle generations move to that epoch too, so that the
// restore does not look like a rollback. Hashes of earlier versions are dropped.
func (d *Document) Reissue(seen uint64) (*Document, error) {
	n, err := d.Next(nil)
	if err != nil {
		return nil, err
	}
	epoch := max(d.Version, seen)>>epochBits + 1
	if epoch >= 1<<(62-epochBits) { // a store's version has 62 bits
		return nil, fmt.Errorf("version %d is in the last possible epoch", max(d.Version, seen))
	}
	n.Version = epoch << epochBits
	n.By = ""
	n.Leader = nil
	n.Previous = ""
	n.Before = nil
	for _, state := range n.Domains {
		// Clearing the content forces a new CRL number at once, which replaces CRLs from before the restore. The number
		// keeps its low bits. Its epoch can be ahead of the document's, because a cluster may have taken over the CRL
		// numbers of a copy of itself.
		number := state.LastCRL().Number
		state.CRL = nil
		state.CRLNumber = max(epoch, number>>epochBits+1)<<epochBits | number&(1<<epochBits-1)
		if state.TaintedAt != 0 { // a replica with an older document cannot know whether it has the same taints
			state.TaintedAt = n.Version
		}
		// The generation keeps its low 16 bits, and gets the epoch above them.
		state.Generation = epoch<<(epochBits/2) | state.Generation&(1<<(epochBits/2)-1)
		state.reissue(n.Version, time.Now())
	}
	return n, nil
}
