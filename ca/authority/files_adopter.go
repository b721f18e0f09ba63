package authority

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// filesAdopter applies the leader's plugged-in files to the document, as far as that needs no rotation.
type filesAdopter struct {
	config    Config
	replica   *replica.Replica
	signing   *Signing
	files     *Files
	kept      *KeptKeys
	activator *Activator
}

// reconcile brings the document in line with the plugged-in files. A new issuer is prepared, and activated once
// every replica has its key and its CRL is distributed. A single server activates it regardless, because that is what
// its admin asked for.
func (d *filesAdopter) reconcile(ctx context.Context, doc *document.Document, now time.Time) error {
	c := d.config
	set := d.files.current()
	// A dry run on a copy shows whether there is anything to store.
	if d.sync(doc.Clone(), set, now) == nil {
		if err := d.store(ctx, set, now); err != nil {
			return err
		}
		doc = d.replica.Document()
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
		return d.kept.drop(ctx, now)
	}
	if !alone && doc.State(c.Domain).Authorities.Retired(cert) {
		return fmt.Errorf(
			"the files in %s contain issuer %s, which other replicas have already replaced; put the files of "+
				"issuer %s there", c.Plugged.Dir, id, using.ID)
	}
	if err := d.prepare(ctx, set); err != nil {
		return err
	}
	// A single server without a usable issuer has nothing to wait for.
	if !alone || d.signing.InUse() != nil {
		why := d.activator.announce(ctx)
		// Wait for the other replicas, unless the active issuer is not yet valid or is about to expire.
		if why != nil && !alone && !using.Postdated(now) && current.NotAfter.Sub(now) >= d.activator.lead(current) {
			return fmt.Errorf("issuer %s in %s is waiting until every replica has its key and its CRL is published: %w",
				id, c.Plugged.Dir, why)
		}
		d.activator.warnUnannounced(why)
	}
	return d.activator.activate(ctx, d.replica.ChangeAsLeader, id)
}

// prepare adds the files' issuer to the document as prepared, unless it already is.
func (d *filesAdopter) prepare(ctx context.Context, set *plugged.Set) error {
	c := d.config
	cert := set.Chain[0]
	return d.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		if p := next.Prepared(c.Domain); p != nil {
			if have, err := p.X509(); err == nil && have.Equal(cert) {
				return replica.ErrUnchanged
			}
		}
		return next.Prepare(c.Domain, document.Key{}, c.Sealer, cert, set.Served()[1:]...)
	})
}

// sync applies the changes in plugged-in files that need no rotation: renewed roots and intermediates, and removed
// roots under which no certificate can be valid. It returns replica.ErrUnchanged if there are none.
func (d *filesAdopter) sync(doc *document.Document, set *plugged.Set, now time.Time) error {
	state := doc.State(d.config.Domain)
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
		oldestLeaf := d.replica.Clock().Earliest(now).Add(-MaxTTL(d.config.Profiles))
		switch {
		case !listed && !state.Succession().RootUsedSince(x.ID, oldestLeaf) && !d.activator.siblingsUse(x.ID):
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

// store audits and stores the changes of sync.
func (d *filesAdopter) store(ctx context.Context, set *plugged.Set, now time.Time) error {
	detail := "updating roots and chains from the issuer files, which have"
	for _, r := range set.Roots {
		detail += fmt.Sprintf(" root %s until %s", pki.ID(r), text.Time(r.NotAfter))
	}
	if err := d.config.Log.Append(audit.Record{Event: audit.Admin, Actor: "files", Detail: detail}); err != nil {
		return err
	}
	return d.replica.ChangeAsLeader(ctx, func(next *document.Document) error { return d.sync(next, set, now) })
}
