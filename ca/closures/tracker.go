package closures

import (
	"cmp"
	"crypto/x509"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	// SettleTime is how long proxies take to apply new roots and CRLs, and their agents to replace a revoked SVID.
	SettleTime = 5 * time.Second
	// stolenFor is how long a stolen root closes connections. By then each one has been checked or has timed out, and
	// the agent still knows the issuer of the honest ones.
	stolenFor = 24 * time.Hour
)

// Tracker follows the updates of servers. The zero Tracker has an empty list. It is safe for concurrent use.
type Tracker struct {
	mu       sync.Mutex // guards all below
	list     *List
	changed  notify.Guarded
	message  *chanceryv1.Closures // of the list, without its paths
	trusted  []*x509.Certificate  // the roots of the last update that was applied
	settling bool                 // a timer will call settle
	// compromised is set if the list's CRLs have an entry with the reason keyCompromise.
	compromised bool
}

// none is the list before the first update.
var none = new(List)

// Current returns the list, and a channel that is closed when it changes.
func (t *Tracker) Current() (*List, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.current(), t.changed.Next()
}

func (t *Tracker) current() *List { return cmp.Or(t.list, none) }

// Take updates the list from a verified update and its bundle, which has the roots and CRLs. The flag applied says
// whether all proxies were given that bundle.
func (t *Tracker) Take(u *chanceryv1.SyncUpdate, b *trust.Bundle, applied bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	last := t.current()
	m := u.GetClosures()
	l := newList(m, b)
	l.Settled = last.Settled
	t.findStolenRoots(l, u)
	if applied {
		t.trusted = b.All()
	}

	// Step 1: find out whether anything may close that did not before.
	var lastCRLs *trust.CRLs
	if last.bundle != nil {
		lastCRLs = last.bundle.FileCRLs()
	}
	var added map[int]bool // the reason codes of the new CRL entries
	if crls := b.FileCRLs(); crls != lastCRLs {
		var all map[int]bool
		all, added = crls.ReasonsSince(lastCRLs)
		t.compromised = all[keyCompromise]
	}
	message := &chanceryv1.Closures{Serials: m.GetSerials(), Cutoffs: m.GetCutoffs()}
	// A new CRL entry with any reason can decide a cutoff; see List.within.
	grown := !proto.Equal(message, t.message) || l.StolenUntil.After(last.StolenUntil) ||
		added[keyCompromise] || (len(added) > 0 && len(l.cutoffs) > 0)
	t.message = message

	// Step 2: date the list.
	switch {
	case len(l.serials)+len(l.cutoffs) == 0 && l.StolenUntil.IsZero() && !t.compromised: // Changed stays zero
	case grown:
		l.Changed = time.Now()
	default:
		l.Changed = last.Changed
	}
	l.Broadened = last.Broadened
	if l.StolenUntil.After(last.StolenUntil) || l.cutoffs[subject{}].After(last.cutoffs[subject{}]) {
		l.Broadened = l.Changed
	}
	t.set(l)
}

// findStolenRoots sets the list's StolenUntil, and the pools with which Judge verifies older connections. It leaves
// them unset once stolenFor has passed. mu is held.
func (t *Tracker) findStolenRoots(l *List, u *chanceryv1.SyncUpdate) {
	until := t.current().StolenUntil
	for _, root := range u.GetClosures().GetStolenRoots() {
		switch {
		// proxies trust it until this update, whenever the server removed it
		case pki.HasID(t.trusted, root.GetKeyId()):
			until = time.Now().Add(2 * SettleTime)
		case t.list == nil: // an earlier process may have trusted it
			until = clock.Later(until, clock.Earlier(root.GetRemoved().AsTime(), time.Now()).Add(2*SettleTime))
		}
	}
	if time.Since(until) > stolenFor {
		return
	}
	l.StolenUntil = until
	l.roots = pki.Pool(l.bundle.All())
	l.issuers = x509.NewCertPool()
	for _, der := range u.GetIssuers() {
		if issuer, err := x509.ParseCertificate(der); err == nil {
			l.issuers.AddCert(issuer)
		}
	}
}

// set installs a list, and wakes the watchers if it is the first or differs in an exported field. mu is held.
func (t *Tracker) set(l *List) {
	last := t.current()
	t.list = l
	if !l.Changed.Equal(last.Changed) || !l.Settled.Equal(last.Settled) || !slices.Equal(l.Paths, last.Paths) ||
		l.Known() != last.Known() {
		t.changed.Notify()
	}
	if changed := l.Changed; changed.After(l.Settled) && !t.settling {
		t.settling = true
		time.AfterFunc(time.Until(changed.Add(SettleTime)), func() { t.settle(changed) })
	}
}

// settle marks the change of the given time as settled. If the list has changed again since, set starts the next timer.
func (t *Tracker) settle(changed time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.settling = false
	next := *t.list
	next.Settled = changed
	t.set(&next)
}
