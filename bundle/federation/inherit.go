package federation

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// A cluster mirrors the federated bundles of its parent. Sequence numbers are ignored here: the parent has compared
// them, and a recovered parent must be able to take back what a thief has sent. A bundle that the cluster has fetched
// or imported itself takes precedence.

// inheritEvery is how often a bundle that could not be stored is tried again.
const inheritEvery = 5 * time.Second

// Inheritance is what a parent has sent.
type Inheritance struct {
	Pin     string            // the configured pin of the parent, by which it was verified
	Bundles map[string][]byte // by trust domain
}

// Inherit takes the parent's bundles, or nil once this replica no longer hears from it. It does not block.
func (d *Controller) Inherit(in *Inheritance) {
	if before := d.inheritance.Swap(in); in != nil && !in.equal(before) {
		notify.Wake(d.inherited)
	}
}

func (in *Inheritance) equal(o *Inheritance) bool {
	return o != nil && in.Pin == o.Pin && maps.EqualFunc(in.Bundles, o.Bundles, bytes.Equal)
}

// keepInherited mirrors the parent's bundles until ctx is canceled.
func (d *Controller) keepInherited(ctx context.Context) error {
	loop := task.Loop{Wake: d.inherited, Changed: task.Signals{d.config.Authority.NextDocument}}
	return loop.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		if d.mirror(ctx) {
			return task.Never, nil
		}
		return inheritEvery, nil
	})
}

// toInherit returns the parent's bundles, and the trust domains whose stored bundle has to change. Without a parent,
// nothing would keep an inherited bundle up to date, so all inherited bundles are removed.
func (d *Controller) toInherit(doc *document.Document) (bundles map[string][]byte, differing []string) {
	if parent := doc.Of(d.config.Domain).Parent; parent != nil {
		in := d.inheritance.Load()
		if in == nil || in.Pin != parent.Pin {
			return nil, nil
		}
		bundles = in.Bundles
	}
	configured := func(name string) bool {
		td, err := trust.ParseDomain(name)
		return err == nil && d.peers.Load().relation[td] != nil
	}
	for _, name := range slices.Sorted(maps.Keys(doc.Federated)) { // removals first, because they make room
		if doc.Federated[name].Inherited() && bundles[name] == nil && !configured(name) {
			differing = append(differing, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(bundles)) {
		have := doc.Federated[name]
		if outdated := have == nil || (have.Inherited() && !bytes.Equal(have.Bundle, bundles[name])); outdated &&
			!configured(name) {
			differing = append(differing, name)
		}
	}
	return bundles, differing
}

// mirror stores each bundle that differs, and records why it could not. It reports whether nothing is left to do.
func (d *Controller) mirror(ctx context.Context) (done bool) {
	a := d.config.Authority
	failed := map[string]error{}
	bundles, differing := d.toInherit(a.Document())
	left := len(differing)
	for _, name := range differing {
		if !a.IsLeader() {
			break
		}
		err := d.inheritOne(ctx, name, bundles[name])
		if err == nil {
			left--
		} else if ctx.Err() == nil && !errors.Is(err, replica.ErrNotLeader) {
			failed[name] = err
		}
	}
	d.uninherited.Store(&failed)
	return left == 0
}

// inheritOne audits and stores the bundle of one trust domain, or removes it for nil.
func (d *Controller) inheritOne(ctx context.Context, name string, data []byte) error {
	a := d.config.Authority
	td, err := trust.ParseDomain(name)
	if err != nil {
		return err
	} else if data == nil {
		return d.forget(ctx, td, document.ActorParent, "federation: forget "+name+", which is no longer inherited",
			a.ChangeAsLeader, (*document.FederatedDomain).Inherited)
	}
	b, err := spiffebundle.Parse(td, data)
	if err != nil {
		return err
	}
	apply := func(next *document.Document) error {
		if have := next.Federated[name]; have != nil && !have.Inherited() {
			return replica.ErrUnchanged
		}
		if err := d.refuseOurs(next, td); err != nil {
			return err
		}
		all, changed, err := document.StoreFederated(next.Federated, b, document.ActorParent, true, time.Now())
		if err == nil && !changed { // the same content in another encoding
			return replica.ErrUnchanged
		}
		next.Federated = all
		return err
	}
	if err := apply(a.Document().Clone()); errors.Is(err, replica.ErrUnchanged) {
		return nil
	} else if err != nil {
		return err
	}
	record := audit.Record{Event: audit.Admin, Actor: document.ActorParent, Detail: "federation: " + describe(b)}
	if err := d.config.Log.Append(record); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	if err := a.ChangeAsLeader(ctx, apply); err != nil {
		return err
	}
	d.logUpdate(b, document.FederationVerdict{})
	return nil
}

// inheritanceProblems reports the parent's bundles that are not in effect. Only the leader knows them.
func (d *Controller) inheritanceProblems() (all []health.Finding) {
	add := func(name, format string, args ...any) {
		subject := "trust domain " + text.Shorten(name, 255)
		all = append(all, health.Found("federation.uninherited", health.Warning, subject, format, args...))
	}
	if failed := d.uninherited.Load(); failed != nil {
		for name, err := range *failed {
			add(name, "does not have the parent's bundle: %v", err)
		}
	}
	k := d.known()
	bundles, _ := d.toInherit(k.document)
	for td, f := range k.byDomain {
		data := bundles[td.String()]
		if data == nil || f.bundle == nil || f.stored.Inherited() || d.peers.Load().relation[td] != nil {
			continue
		}
		if theirs, err := spiffebundle.Parse(td, data); err == nil && !theirs.Same(f.bundle) {
			add(td.String(), "has a bundle of this cluster's own, whose keys differ from those of the parent's")
		}
	}
	return all
}

// OwnPeers returns what a parent must know to name this cluster's peers in a rotation of the root: those that it has
// not inherited and that may need an import, and whether this cluster has a bundle endpoint.
func (d *Controller) OwnPeers() (names []string, endpoint bool) {
	k := d.known()
	e := d.config.Settings.endpoint
	followed := []string{k.document.ServerPin(d.config.Domain)}
	if p := k.document.Of(d.config.Domain).Parent; p != nil {
		followed = append(followed, p.Pin, p.Keys.Pin)
	}
	return slices.DeleteFunc(d.unpinned(k, followed...), func(name string) bool {
		stored := k.document.Federated[name]
		return stored != nil && stored.Inherited()
	}), e != nil
}
