package forecast

import (
	"slices"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/rotate/phases"
)

// This file forecasts the waits for programs that read their roots and SVIDs from files, and cannot acknowledge them.

// delayFileReaders postpones a wait for readers in the phase reissue, if it has not begun, until the waits for
// consumers have ended. It starts when the last files are written, and any of those consumers may be the one to write
// them. In distribute, the wait starts after those for Secrets.
func (f *forecast) delayFileReaders() {
	ofSecrets := func(w Wait) bool { return w.Phase == f.phase && w.Gate == phases.GateSecrets }
	if !f.in(document.PhaseReissue) && !slices.ContainsFunc(f.Waits, ofSecrets) {
		return
	}
	written := clock.Later(f.prompt, f.now)
	for _, w := range f.Waits {
		if ofSecrets(w) || (w.Phase == f.phase && w.Gate == phases.GateConsumers && f.in(document.PhaseReissue)) {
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

// addPolling adds a later phase's wait for programs that poll their files. It replaces a shorter one for the same files.
func (f *forecast) addPolling() {
	replacesRoot := slices.Contains(f.prospect.GetPhases(), string(document.PhaseRetire))
	if f.polling == 0 || !(f.in(document.PhaseDistribute) || (f.in(document.PhaseReissue) && replacesRoot)) {
		return
	}
	w := phases.Complete(phases.FileReadersWait(document.Phase(f.phase), f.polling))
	existing := slices.IndexFunc(f.Waits, func(o Wait) bool { return o.Phase == f.phase && o.Who == w.Who })
	if existing >= 0 && f.Waits[existing].Lasts >= w.Lasts {
		return
	} else if existing >= 0 {
		f.Waits = slices.Delete(f.Waits, existing, existing+1)
	}
	w.Why += " (" + phases.ReadersSetting + ")"
	w.Expected = f.start.Add(w.Lasts)
	f.add(Wait{Wait: w})
}

// offerHurry makes `rotate hurry` the remedy of a wait for renewals, or its last resort if that also ends the wait for
// programs that poll their files.
func (f *forecast) offerHurry(w *Wait) {
	if f.polling == 0 {
		w.Run(hurry)
		return
	}
	w.Remedy = letItRenew
	w.Risk(hurry, "programs that poll their files may fail until they read them again")
}
