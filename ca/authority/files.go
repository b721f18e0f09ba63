package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

var errPlugged = errors.New(
	"the active issuer was plugged in from files; set `issuer` in the config to their directory, and keep it until " +
		"a rotation has replaced the root")

// Files holds the plugged-in files that this replica last accepted. It never changes the document. Without
// Config.Plugged, it never has any.
//
// Each replica has its own files, which may change at different times. Every replica caches the issuer that it finds,
// but only the leader changes the document, based on its own files. An issuer signs once every replica has its key. A
// replica that lacks the active issuer's key is not ready.
type Files struct {
	config  Config
	replica *replica.Replica
	cache   *Issuers
	saved   *SavedKeys

	accepted chan<- struct{} // is woken when changed files are accepted

	newest   atomic.Pointer[plugged.Set] // the last files that passed all checks
	history  atomic.Pointer[SwapHistory] // of their roots
	rejected atomic.Pointer[error]       // why the files were last rejected
}

// open reads the files, if any, and returns why they are rejected. If their issuer differs from the document's,
// Run handles it. An issuer that is not yet valid is no error, and Run retries it: the clock may not be synchronized
// yet.
func (f *Files) open() error {
	c := f.config.Plugged
	if c == nil {
		return nil
	}
	if err := f.saved.open(); err != nil {
		f.config.Logger.Warn("cannot use the saved key of the last good issuer", "reason", err.Error())
	}
	if err := f.openPrevious(); err != nil {
		f.config.Logger.Warn("cannot use the previous issuer files", "reason", err.Error())
	}
	set, err := plugged.Read(c.Dir, c.Layout)
	if err == nil {
		err = f.accept(set)
	}
	f.rejected.Store(&err)
	postdated := func(c *x509.Certificate) bool { return time.Now().Before(c.NotBefore) }
	if set != nil && slices.ContainsFunc(set.Chain, postdated) {
		return nil
	}
	return err
}

// openPrevious caches the issuer in the previous files if the document lists it. The server is then in the same state
// as one whose files changed while it ran. The previous files never start a rotation, so their roots are ignored.
func (f *Files) openPrevious() error {
	c := f.config
	doc := f.replica.Document()
	if c.Plugged.Previous == nil {
		return nil
	}
	set, err := plugged.Read(c.Plugged.Previous.Dir, c.Plugged.Previous.Layout)
	if err != nil {
		return err
	}
	x := doc.OrEmpty(c.Domain).Authorities.Get(document.KindIssuer, pki.ID(set.Chain[0]))
	if x == nil {
		return nil
	}
	td := x.DomainOf(doc.CurrentDomain(c.Domain))
	issuer, err := IssuerOfFiles(withPathInUse(set, doc, c.Domain), td, 1, f.replica.LogID(), c.Log)
	if err != nil {
		return err
	}
	f.history.Store(new(SwapHistory{}.After(nil, set, time.Now())))
	// Issuers.Open gives it the document's roots.
	f.saved.keep(KeyedIssuer{Issuer: issuer, Key: set.Key}, c.Plugged.Previous.Dir)
	return nil
}

// poll applies each change of the plugged-in files, until ctx is canceled.
func (f *Files) poll(ctx context.Context) {
	c := f.config.Plugged
	files := plugged.NewPoller(c.Dir, c.Layout, f.config.Logger)
	files.Apply = func(s *plugged.Set) error { return f.Take(ctx, s) }
	if inUse := f.newest.Load(); inUse != nil {
		files.Set(inUse)
	}
	task.Loop{Every: files.Every, Delayed: true}.Run(ctx, task.Do(func() {
		files.Poll(ctx)
		f.rejected.Store(new(files.Failure.Err()))
	}))
}

// Take accepts changed plugged-in files, or returns why they are rejected. poll calls it when the directory
// changes.
func (f *Files) Take(ctx context.Context, set *plugged.Set) error {
	if err := f.accept(set); err != nil {
		return err
	}
	f.replica.Refresh(ctx) // the files may have the key that the document needs
	notify.Wake(f.accepted)
	return nil
}

// accept validates a set of files and caches its issuer. The rotation controller handles a change of
// the roots; see Swap.
func (f *Files) accept(set *plugged.Set) error {
	c := f.config
	have, err := f.replica.Document().Bundle(c.Domain)
	if err != nil {
		return err
	}
	td := have.Domain()
	set = withPathInUse(set, f.replica.Document(), c.Domain)
	if root := f.replica.Document().OrEmpty(c.Domain).Authorities.Get(document.KindRoot, FilesRootID(set)); root != nil {
		td = root.DomainOf(td)
	}
	issuer, err := IssuerOfFiles(set, td, have.Generation(), f.replica.LogID(), c.Log)
	if err != nil {
		return err
	}
	now := time.Now()
	seen := cmp.Or(f.history.Load(), new(SwapHistory)).After(f.newest.Load(), set, now)
	if _, err := CheckSwap(f.replica.Document(), c.Domain, set, seen, c.Plugged.Dir, now); err != nil {
		// Only the first files after a start are tolerated, and only if they have the active issuer.
		if f.newest.Load() != nil || !f.signsWith(set) {
			return err
		}
		c.Logger.Error("the issuer files failed validation; using their issuer anyway because it is the active one",
			"reason", err.Error())
	}
	if err := f.cache.Check(issuer); err != nil {
		return err
	}
	warnWeak(c.Logger, td, slices.Concat(set.Chain, set.Roots)...)
	f.history.Store(&seen)
	f.newest.Store(set) // before caching, so that evictIssuers keeps the issuer
	f.saved.keep(KeyedIssuer{Issuer: issuer, Key: set.Key}, c.Plugged.Dir)
	return nil
}

// signsWith reports whether a set has the active issuer. If so, a root that was added or removed too early must not
// fail a start, because there is no earlier set to fall back on.
func (f *Files) signsWith(set *plugged.Set) bool {
	x, err := f.replica.Document().Active(f.config.Domain, document.KindIssuer)
	if err != nil {
		return false
	}
	root := f.replica.Document().OrEmpty(f.config.Domain).Authorities.Get(document.KindRoot, FilesRootID(set))
	return x.ID == pki.ID(set.Chain[0]) && root != nil
}

// Err returns why the current plugged-in files were rejected, or nil. The last good issuer stays in use.
func (f *Files) Err() error {
	if err := f.rejected.Load(); err != nil && *err != nil {
		return *err
	}
	_, _, err := f.Swap(time.Now()) // a start tolerates a wrong root file if the issuer is the active one
	return err
}

func warnWeak(logger *slog.Logger, td trust.Domain, certs ...*x509.Certificate) {
	for _, warning := range pki.Warnings(td.String(), certs...) {
		logger.Warn("weak CA certificate", "reason", warning)
	}
}

// Check reads the files and checks that their issuer can sign working certificates for each profile.
func (p Plugged) Check(td trust.Domain, profiles []*ca.Profile) error {
	set, err := plugged.Read(p.Dir, p.Layout)
	if err != nil {
		return err
	}
	issuer, err := IssuerOfFiles(set, td, 1, ca.MinLogID, nil)
	if err != nil {
		return err
	}
	return issuer.SelfCheck(profiles...)
}
