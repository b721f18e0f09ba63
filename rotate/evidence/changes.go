package evidence

import (
	"sync/atomic"

	"github.com/chancery-project/chancery/internal/notify"
)

// changeFlags tells Ledger.Run that a scan is worth its cost. It is safe for concurrent use.
type changeFlags struct {
	dirty   atomic.Bool   // the evidence may have changed since the last scan
	failing atomic.Bool   // an agent's failures have changed, which is urgent even where scans are slow
	touched chan struct{} // is woken when dirty becomes true
}

// touch records that the evidence may have changed.
func (f *changeFlags) touch() {
	if f.dirty.Load() || f.dirty.Swap(true) {
		return
	}
	notify.Wake(f.touched)
}
