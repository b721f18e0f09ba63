package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// With a plugged-in issuer, each replica has its own files, which may change at different times. Every replica caches
// the issuer that it finds, but only the leader changes the document, based on its own files. An issuer signs once
// every replica has its key. A replica that lacks the active issuer's key is not ready.

var errPlugged = errors.New(
	"the active issuer was plugged in from files; set `issuer` in the config to their directory, and keep it until " +
		"a rotation has replaced the root")

// openPlugged reads the files, if any, and returns why they are rejected. If their issuer differs from the document's,
// Run handles it. An issuer that is not yet valid is no error, and Run retries it: the clock may not be synchronized
// yet.
func (a *Manager) openPlugged() error {
	c := a.config.Plugged
	if c == nil {
		return nil
	}
	if err := a.openSavedKeys(); err != nil {
		a.config.Logger.Warn("cannot use the saved key of the last good issuer", "reason", err.Error())
	}
	if err := a.openPrevious(); err != nil {
		a.config.Logger.Warn("cannot use the previous issuer files", "reason", err.Error())
	}
	set, err := plugged.Read(c.Dir, c.Layout)
	if err == nil {
		err = a.acceptFiles(set)
	}
	a.filesErr.Store(&err)
	postdated := func(c *x509.Certificate) bool { return time.Now().Before(c.NotBefore) }
	if set != nil && slices.ContainsFunc(set.Chain, postdated) {
		return nil
	}
	return err
}

// openPrevious caches the issuer in the previous files if the document lists it. The server is then in the same state
// as one whose files changed while it ran. The previous files never start a rotation, so their roots are ignored.
func (a *Manager) openPrevious() error {
	c := a.config
	doc := a.Document()
	if c.Plugged.Previous == nil {
		return nil
	}
	set, err := plugged.Read(c.Plugged.Previous.Dir, c.Plugged.Previous.Layout)
	if err != nil {
		return err
	}
	x := a.stateOf(doc).Authorities.Get(document.KindIssuer, pki.ID(set.Chain[0]))
	if x == nil {
		return nil
	}
	td := x.DomainOf(doc.CurrentDomain(c.Domain))
	issuer, err := IssuerOfFiles(withPathInUse(set, doc, c.Domain), td, 1, a.LogID(), c.Log)
	if err != nil {
		return err
	}
	a.seen.Store(new(SwapHistory{}.After(nil, set, time.Now())))
	// Issuers.Open gives it the document's roots.
	a.keepPlugged(KeyedIssuer{Issuer: issuer, Key: set.Key}, c.Plugged.Previous.Dir)
	return nil
}

// TakeFiles accepts changed plugged-in files, or returns why they are rejected. Run calls it when the directory
// changes.
func (a *Manager) TakeFiles(ctx context.Context, set *plugged.Set) error {
	if err := a.acceptFiles(set); err != nil {
		return err
	}
	a.Refresh(ctx) // the files may have the key that the document needs
	a.wakeReconcile()
	return nil
}

// acceptFiles validates a set of files and caches its issuer. The rotation controller handles a change of
// the roots; see Swap.
func (a *Manager) acceptFiles(set *plugged.Set) error {
	c := a.config
	have, err := a.Document().Bundle(c.Domain)
	if err != nil {
		return err
	}
	td := have.Domain()
	set = withPathInUse(set, a.Document(), c.Domain)
	if root := a.stateOf(a.Document()).Authorities.Get(document.KindRoot, FilesRootID(set)); root != nil {
		td = root.DomainOf(td)
	}
	issuer, err := IssuerOfFiles(set, td, have.Generation(), a.LogID(), c.Log)
	if err != nil {
		return err
	}
	now := time.Now()
	seen := cmp.Or(a.seen.Load(), new(SwapHistory)).After(a.newest.Load(), set, now)
	if _, err := CheckSwap(a.Document(), c.Domain, set, seen, c.Plugged.Dir, now); err != nil {
		// Only the first files after a start are tolerated, and only if they have the active issuer.
		if a.newest.Load() != nil || !a.signsWith(set) {
			return err
		}
		c.Logger.Error("the issuer files failed validation; using their issuer anyway because it is the active one",
			"reason", err.Error())
	}
	if err := a.cache.Check(issuer); err != nil {
		return err
	}
	a.warnWeak(td, slices.Concat(set.Chain, set.Roots)...)
	a.seen.Store(&seen)
	a.newest.Store(set) // before caching, so that evictIssuers keeps the issuer
	a.keepPlugged(KeyedIssuer{Issuer: issuer, Key: set.Key}, c.Plugged.Dir)
	return nil
}

// signsWith reports whether a set has the active issuer. If so, a root that was added or removed too early must not
// fail a start, because there is no earlier set to fall back on.
func (a *Manager) signsWith(set *plugged.Set) bool {
	x, err := a.Document().Active(a.config.Domain, document.KindIssuer)
	if err != nil {
		return false
	}
	root := a.stateOf(a.Document()).Authorities.Get(document.KindRoot, FilesRootID(set))
	return x.ID == pki.ID(set.Chain[0]) && root != nil
}

// Swap returns the last accepted plugged-in files and the root change that they request. The set is nil if there are
// none.
func (a *Manager) Swap(now time.Time) (*plugged.Set, SwapStep, error) {
	set := a.pluggedFiles()
	seen := a.seen.Load()
	if set == nil || seen == nil {
		return nil, SwapStep{}, nil
	}
	step, err := CheckSwap(a.Document(), a.config.Domain, set, *seen, a.config.Plugged.Dir, now)
	return set, step, err
}

// lacksKey returns the error for a plugged-in issuer that is missing from this server's files.
func (a *Manager) lacksKey(x *document.Authority) error {
	if a.config.Plugged == nil {
		return errPlugged
	}
	if rejected := a.filesErr.Load(); a.newest.Load() == nil && rejected != nil && *rejected != nil {
		return fmt.Errorf("the files in %s were rejected: %w", a.config.Plugged.Dir, *rejected)
	}
	err := fmt.Errorf("the authority document names issuer %s, but the files in %s lack its key",
		x.ID, a.config.Plugged.Dir)
	if set := a.newest.Load(); set != nil {
		return fmt.Errorf("%w: they contain issuer %x. Give every replica the named issuer's files, or those of a "+
			"new issuer under root %s, and keep them there until it signs", err, pki.KeyID(set.Chain[0]), x.RootID())
	}
	return err
}

// filesApply reports whether the files' issuer may replace the active one without a rotation: it is under the active
// root, or under another untainted root of the bundle if the active issuer also came from the files.
func (a *Manager) filesApply(doc *document.Document) bool {
	set := a.pluggedFiles()
	state := a.stateOf(doc)
	using, err := doc.Active(a.config.Domain, document.KindIssuer)
	if set == nil || err != nil {
		return false
	}
	root := state.Authorities.Get(document.KindRoot, FilesRootID(set))
	if root == nil { // it may be stored under another ID, which syncFiles corrects
		bundle, err := doc.Bundle(a.config.Domain)
		return err == nil && state.Rotation == nil && !using.HasKey() && pki.Leads(set.Chain, bundle.Roots()...)
	}
	spare := state.Rotation == nil && root.Tainted == nil
	filesInUse := !using.HasKey()
	return root.ID == using.RootID() || (spare && filesInUse)
}

// checkFilesCurrent returns an error if the files have an issuer under a root that a rotation has stopped using. The
// error makes this replica give up the leadership, so that one with current files can lead.
func (a *Manager) checkFilesCurrent(doc *document.Document) error {
	r := a.stateOf(doc).Rotation
	if r == nil || r.Back || !r.HasSigned() || r.Phase == document.PhaseIssue || a.filesUnder(r.FromRoot) == nil {
		return nil
	}
	return fmt.Errorf(
		"the files in %s contain an issuer under root %s, which rotation %s replaces; put the files of issuer %s there",
		a.config.Plugged.Dir, r.FromRoot, r.ID, r.ToIssuer)
}

// reconcilePlugged brings the document in line with the plugged-in files. A new issuer is prepared, and activated once
// every replica has its key and its CRL is distributed. A single server activates it regardless, because that is what
// its admin asked for.
func (a *Manager) reconcilePlugged(ctx context.Context, doc *document.Document, now time.Time) error {
	c := a.config
	set := a.pluggedFiles()
	// A dry run on a copy shows whether there is anything to store.
	if a.syncFiles(doc.Clone(), set, now) == nil {
		if err := a.storeFiles(ctx, set, now); err != nil {
			return err
		}
		doc = a.Document()
	}
	cert := set.Chain[0]
	id := pki.ID(set.Chain[0])
	using, err := doc.Active(c.Domain, document.KindIssuer)
	if err != nil {
		return err
	}
	current, err := using.X509()
	if err != nil {
		return err
	}
	alone := len(doc.Live()) <= 1
	// The root issues directly, and the document has a later renewal of it than the files.
	outdatedRoot := using.RootID() == using.ID && pki.Renews(current, cert, now)
	if (current.Equal(cert) && using.ID == id) || outdatedRoot {
		return a.dropKeptKeys(ctx, now)
	}
	if !alone && doc.State(c.Domain).Authorities.Retired(cert) {
		return fmt.Errorf(
			"the files in %s contain issuer %s, which other replicas have already replaced; put the files of "+
				"issuer %s there", c.Plugged.Dir, id, using.ID)
	}
	if err := a.preparePlugged(ctx, set); err != nil {
		return err
	}
	// A single server without a usable issuer has nothing to wait for.
	if !alone || a.issuer.Load() != nil {
		why := a.announce(ctx)
		// Wait for the other replicas, unless the active issuer is not yet valid or is about to expire.
		if why != nil && !alone && !using.Postdated(now) && current.NotAfter.Sub(now) >= a.lead(current) {
			return fmt.Errorf("issuer %s in %s is waiting until every replica has its key and its CRL is published: %w",
				id, c.Plugged.Dir, why)
		}
		a.warnUnannounced(why)
	}
	return a.activate(ctx, a.ChangeAsLeader, id)
}

// preparePlugged adds the files' issuer to the document as prepared, unless it already is.
func (a *Manager) preparePlugged(ctx context.Context, set *plugged.Set) error {
	c := a.config
	cert := set.Chain[0]
	return a.ChangeAsLeader(ctx, func(next *document.Document) error {
		if p := next.Prepared(c.Domain); p != nil {
			if have, err := p.X509(); err == nil && have.Equal(cert) {
				return replica.ErrUnchanged
			}
		}
		return next.Prepare(c.Domain, document.Key{}, c.Sealer, cert, set.Served()[1:]...)
	})
}

// syncFiles applies the changes in plugged-in files that need no rotation: renewed roots and intermediates, and removed
// roots under which no certificate can be valid. It returns replica.ErrUnchanged if there are none.
func (a *Manager) syncFiles(doc *document.Document, set *plugged.Set, now time.Time) error {
	state := doc.State(a.config.Domain)
	changed := state.RenewRoots(set.Roots, now)
	changed = state.Authorities.UpdateChains(set.Served(), now) || changed
	for _, x := range slices.Clone(state.Authorities) {
		cert, err := x.X509()
		// Only external roots are dropped or activated here, outside a rotation, and only if the files list their
		// roots.
		if err != nil || x.Kind != document.KindRoot || x.HasKey() || state.Rotation != nil || set.RootsImplied {
			continue
		}
		listed := slices.ContainsFunc(set.Roots, func(r *x509.Certificate) bool { return pki.SameCA(r, cert) })
		oldestLeaf := a.Clock().Earliest(now).Add(-MaxTTL(a.config.Profiles))
		switch {
		case !listed && !state.Succession().RootUsedSince(x.ID, oldestLeaf) && !a.siblingsUse(x.ID):
			state.DropRoot(x.ID)
			changed = true
		case x.State == document.StateRetiring && x.ID == FilesRootID(set): // an adopted spare root comes into use
			changed = state.Authorities.Activate(document.KindRoot, x.ID, now) || changed
		}
	}
	if !changed {
		return replica.ErrUnchanged
	}
	return nil
}

// storeFiles audits and stores the changes of syncFiles.
func (a *Manager) storeFiles(ctx context.Context, set *plugged.Set, now time.Time) error {
	detail := "updating roots and chains from the issuer files, which have"
	for _, r := range set.Roots {
		detail += fmt.Sprintf(" root %s until %s", pki.ID(r), text.Time(r.NotAfter))
	}
	if err := a.config.Log.Append(audit.Record{Event: audit.Admin, Actor: "files", Detail: detail}); err != nil {
		return err
	}
	return a.ChangeAsLeader(ctx, func(next *document.Document) error { return a.syncFiles(next, set, now) })
}

func (a *Manager) warnWeak(td trust.Domain, certs ...*x509.Certificate) {
	for _, warning := range pki.Warnings(td.String(), certs...) {
		a.config.Logger.Warn("weak CA certificate", "reason", warning)
	}
}

// pollFiles applies each change of the plugged-in files, until ctx is canceled.
func (a *Manager) pollFiles(ctx context.Context) {
	c := a.config.Plugged
	files := plugged.NewPoller(c.Dir, c.Layout, a.config.Logger)
	files.Apply = func(s *plugged.Set) error { return a.TakeFiles(ctx, s) }
	if inUse := a.newest.Load(); inUse != nil {
		files.Set(inUse)
	}
	task.Loop{Every: files.Every, Delayed: true}.Run(ctx, task.Do(func() {
		files.Poll(ctx)
		a.filesErr.Store(new(files.Failure.Err()))
	}))
}

// FilesError returns why the current plugged-in files were rejected, or nil. The last good issuer stays in use.
func (a *Manager) FilesError() error {
	if err := a.filesErr.Load(); err != nil && *err != nil {
		return *err
	}
	_, _, err := a.Swap(time.Now()) // a start tolerates a wrong root file if the issuer is the active one
	return err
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
