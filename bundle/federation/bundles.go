package federation

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// known holds the parsed bundles of one version of the document.
type known struct {
	peers    *Peers
	document *document.Document
	own      *trust.Bundle          // with migration bundles; nil if invalid
	served   []*spiffebundle.Bundle // own with the JWT keys, the current trust domain first
	endpoint []*spiffebundle.Bundle // served with SPIRE's roots and keys, and the withdrawn trust domains
	ownErr   error
	byDomain map[trust.Domain]*federated
}

// federated is the stored bundle of one federated trust domain.
type federated struct {
	stored *document.FederatedDomain
	bundle *spiffebundle.Bundle // nil if invalid
	err    error                // the parse error
}

// known returns the bundles of the latest document, parsing only those that changed.
func (d *Controller) known() *known {
	doc := d.config.Authority.Document()
	old := d.last.Load()
	peers := d.peers.Load()
	if old != nil && old.document == doc && old.peers == peers {
		return old
	}
	k := &known{document: doc, peers: peers, byDomain: map[trust.Domain]*federated{}}
	k.own, k.ownErr = doc.Bundle(d.config.Domain)
	if k.ownErr == nil && old != nil && old.own != nil &&
		old.own.Generation() == k.own.Generation() && old.own.SameRoots(k.own) {
		k.own = old.own
	}
	if k.ownErr == nil {
		k.served, k.ownErr = jwtkeys.SPIFFEBundles(doc, d.config.Domain, d.config.Settings.hint)
	}
	k.endpoint = k.served
	if k.ownErr == nil && doc.Of(d.config.Domain).Followed != nil {
		k.endpoint, k.ownErr = jwtkeys.WorkloadBundles(doc, d.config.Domain, d.config.Settings.hint)
	}
	if k.ownErr == nil {
		k.endpoint = withWithdrawn(k.endpoint, doc.Names(d.config.Domain))
	}
	for name, stored := range doc.Federated {
		td, err := trust.ParseDomain(name)
		if err != nil {
			d.config.Logger.Error("the authority document has an invalid federated trust domain name",
				"reason", err.Error())
			continue
		}
		if old != nil && old.byDomain[td] != nil && slices.Equal(old.byDomain[td].stored.Bundle, stored.Bundle) {
			k.byDomain[td] = &federated{stored, old.byDomain[td].bundle, old.byDomain[td].err}
			continue
		}
		one := &federated{stored: stored}
		one.bundle, one.err = spiffebundle.Parse(td, stored.Bundle)
		if one.err != nil {
			d.config.Logger.Error("cannot parse a stored federated bundle", "reason", one.err.Error())
		}
		k.byDomain[td] = one
	}
	d.advertise(k)
	d.last.Store(k)
	return k
}

// withWithdrawn adds an empty bundle for each of the CA's trust domains that has none, so that peers drop its keys.
func withWithdrawn(all []*spiffebundle.Bundle, names []trust.Domain) []*spiffebundle.Bundle {
	for _, td := range names {
		if !slices.ContainsFunc(all, func(b *spiffebundle.Bundle) bool { return b.Domain == td }) {
			all = append(slices.Clip(all), &spiffebundle.Bundle{
				Domain: td, Sequence: all[0].Sequence, HasSequence: true, RefreshHint: all[0].RefreshHint,
			})
		}
	}
	return all
}

// bundles returns the bundles of this CA's trust domains, for the endpoint.
func (d *Controller) bundles() ([]*spiffebundle.Bundle, error) {
	k := d.known()
	return k.endpoint, k.ownErr
}

// verifier returns the local or federated bundle that verifies a relationship's endpoint, or the bootstrap bundle until
// one is stored.
func (d *Controller) verifier(r *configuredRelationship, of trust.Domain) (*trust.Bundle, error) {
	k := d.known()
	if b := k.own.Of(of); b != nil {
		return b, nil
	}
	switch f := k.byDomain[of]; {
	case f != nil && f.err != nil:
		return nil, f.err
	case f != nil:
		return f.bundle.Trust()
	case r.bootstrap == "" || of != r.Domain:
		return nil, nil
	}
	b, err := r.readBootstrap()
	if err != nil {
		return nil, err
	}
	return b.Trust()
}

func (r *configuredRelationship) readBootstrap() (*spiffebundle.Bundle, error) {
	data, err := readFile(r.bootstrap)
	if err != nil {
		return nil, fmt.Errorf("bootstrap: %w; put the bundle of %s there, or run `chancery trust import %s FILE`",
			err, r.Domain, r.Domain)
	}
	if data, err = infile.UTF8(data); err != nil {
		return nil, fmt.Errorf("bootstrap %s: %w", r.bootstrap, err)
	}
	b, err := spiffebundle.Parse(r.Domain, data)
	if err != nil {
		return nil, fmt.Errorf("bootstrap %s: %w", r.bootstrap, err)
	}
	return b, nil
}

// refuseOurs rejects a trust domain that cannot be federated: a current, former or future local one, or an alias.
func (d *Controller) refuseOurs(doc *document.Document, td trust.Domain) error {
	trial := *doc // a withdrawn trust domain is local only until it is federated
	trial.Federated = document.FederatedDomains{td.String(): {}}
	switch key, ok := trial.LineageKey(td); {
	case ok && td == doc.CurrentDomain(key):
		return fmt.Errorf("trust domain %s is the local trust domain and cannot be federated", td)
	case ok:
		return fmt.Errorf("trust domain %s belongs to this CA through a migration and cannot be federated", td)
	case slices.Contains(d.config.Aliases, td):
		return fmt.Errorf(
			"trust domain %s is in trustDomainAliases, and an alias cannot also be federated; remove it there "+
				"first", td)
	}
	return nil
}
