package certmanager

import "time"

// foresightAge is how long a prediction is reused. It also depends on the cluster's webhooks, which change rarely.
const foresightAge = 10 * time.Second

// foresight predicts which renewals the issuer will refuse. It has no lock of its own.
type foresight struct {
	check func(*Certificate) string // nil for no predictions
	known map[*Secret]string
	since time.Time // when known was last emptied
}

// Foresee makes snapshots give a Refusal to each issued Certificate whose next renewal will fail, as after a grant was
// withdrawn. check returns the cause or "", and must not call the watch.
func (w *Watch) Foresee(check func(*Certificate) string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.foresight.check = check
}

func (f *foresight) apply(all []*Certificate, now time.Time) {
	if f.check == nil {
		return
	}
	if now.Sub(f.since) >= foresightAge {
		f.known = map[*Secret]string{}
		f.since = now
	}
	for _, c := range all {
		if c.Secret == nil || c.Refusal != nil || c.Issuing || c.Leaving { // its request, if any, has the last word
			continue
		}
		why, known := f.known[c.Secret]
		if !known {
			why = f.check(c)
			f.known[c.Secret] = why
		}
		if why != "" {
			c.Refusal = &Refusal{Final: true, Message: printable("its next renewal will fail: " + why)}
		}
	}
}
