package forecast

import (
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/rotate/phases"
)

// delayFileReaders makes a wait for readers that has not begun in reissue follow the waits for that phase's consumers.
// Any of them may have the last files.
func (f *forecast) delayFileReaders() {
	if !f.in(document.PhaseReissue) {
		return
	}
	written := clock.Later(f.prompt, f.now)
	for _, w := range f.Waits {
		if w.Phase == f.phase && w.Gate == phases.GateConsumers {
			written = clock.Later(written, w.Expected)
		}
	}
	for i := range f.Waits {
		if w := &f.Waits[i]; w.Phase == f.phase && w.Gate == phases.GateReaders && w.Lasts > 0 {
			w.Expected = written.Add(w.Lasts)
			w.length = w.Lasts
			f.End = clock.Later(f.End, w.Expected)
		}
	}
}
