package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Importer checks the chains that answer Requests, and stores their issuers.
type Importer struct {
	config    Config
	replica   *replica.Replica
	cache     *Issuers
	signing   *Signing
	sources   *Sources
	activator *Activator
}

// Import activates the chain that a parent signed for the pending request, issuing certificate first. A chain that
// fails a check changes nothing. No server may have the store open; a running server uses Importer.Import.
func Import(ctx context.Context, c Config, actor string, chain []*x509.Certificate) error {
	c.Idle = true
	a, err := load(ctx, c)
	if err != nil {
		return err
	}
	return a.Importer.Import(ctx, actor, chain)
}

// Import activates the chain that a parent signed for the pending request, in a running server. The new issuer signs at
// once if there is no other, and otherwise after its CRL is distributed. If other replicas do not have it yet, the
// error reports that it is waiting.
func (m *Importer) Import(ctx context.Context, actor string, chain []*x509.Certificate) error {
	return m.importBy(ctx, m.replica.Change, actor, chain)
}

// ImportAsLeader is like Import, but only the leader may call it. It is for parent CAs. An issuer that waits for other
// replicas is not an error: it stays prepared and is activated later.
func (m *Importer) ImportAsLeader(ctx context.Context, actor string, chain []*x509.Certificate) error {
	err := m.importBy(ctx, m.replica.ChangeAsLeader, actor, chain)
	if waits, ok := errors.AsType[*pendingError](err); ok {
		m.config.Logger.Info("issuer imported", "reason", waits.Error())
		return nil
	}
	return err
}

// importBy stores an imported issuer with change, and activates it unless a rotation will. If its CRL is not
// distributed, the issuer stays prepared, provided that there are other replicas and the active issuer has time left.
func (m *Importer) importBy(ctx context.Context, change changer, actor string, chain []*x509.Certificate) error {
	id, err := m.prepare(ctx, change, actor, chain)
	if err != nil || id == "" {
		return err
	}
	why := m.activator.announce(ctx)
	i := m.signing.InUse()
	if others := len(m.replica.Document().Live()) > 1; why != nil && others && i != nil &&
		time.Until(i.NotAfter()) >= m.activator.lead(i.Certificate()) {
		return &pendingError{id, why}
	}
	m.activator.warnUnannounced(why)
	return m.activator.activate(ctx, change, id)
}

// prepare stores the imported issuer: as the successor of a rotation that needs it, else as the prepared issuer,
// or as the active one if there is none yet. It returns the issuer's ID only in the second case, in which the caller
// has to activate it.
func (m *Importer) prepare(
	ctx context.Context, change changer, actor string, chain []*x509.Certificate,
) (id string, _ error) {
	c := m.config
	requested, between, err := m.check(ctx, chain)
	if err != nil {
		return "", err
	}
	cert := chain[0]
	warnWeak(c.Logger, m.replica.Document().CurrentDomain(c.Domain), append(between, cert)...)
	detail := fmt.Sprintf("authority import: issuer %x until %s", pki.KeyID(cert), text.Time(cert.NotAfter))
	if err := c.Log.Announce(ctx, audit.Record{Actor: actor, Detail: detail}); err != nil {
		return "", err
	}
	return id, change(ctx, func(next *document.Document) error {
		state := next.State(c.Domain)
		answered := func(r *document.RequestedIssuer) bool { return sameRequest(r, requested.open) }
		if requested.open != nil && !slices.ContainsFunc(state.Requests(), answered) {
			return errors.New(
				"the request was completed or replaced concurrently; `chancery authority csr` prints the pending one")
		}
		id = ""
		state.DropRequests(answered)
		state.RenewRoots(pki.SelfSignedOf(chain), time.Now())
		root := pendingRoot(state)
		awaited := state.Succession().AwaitsIssuer(time.Now()) && checkSigningRoot(next, c.Domain, requested.root) == nil
		if awaited || (root != nil && root.ID == requested.root) {
			x, err := next.SupplySuccessor(c.Domain, c.Sealer, &document.Made{
				Key: requested.key, Certificate: cert, Chain: between,
			})
			if err != nil {
				return err
			}
			return m.cache.Try(ctx, next, x) // the rotation activates it
		}
		if err := checkSigningRoot(next, c.Domain, requested.root); err != nil {
			return err
		}
		if _, err := next.Active(c.Domain, document.KindIssuer); err == nil {
			id = pki.ID(cert)
			if err := next.Prepare(c.Domain, requested.key, c.Sealer, cert, between...); err != nil {
				return err
			}
			next.Prepared(c.Domain).Wanted = true
			return nil
		}
		if err := next.Add(c.Domain, document.KindIssuer, requested.key, c.Sealer, cert, between...); err != nil {
			return err
		}
		x, err := next.Active(c.Domain, document.KindIssuer)
		if err != nil {
			return err
		}
		return m.cache.Try(ctx, next, x)
	})
}

// requested is a pending request with its key.
type requested struct {
	open *document.RequestedIssuer // may be nil if the active issuer's key was certified again
	key  document.Key
	root string // the ID of the root that its certificate is under
}

// checkSigningRoot returns an error unless an issuer under a root may replace the active issuer. The root must be the
// active one. Without a rotation, it may also be another of the external roots that were adopted together, all of which
// are in the state active.
func checkSigningRoot(doc *document.Document, td trust.Domain, id string) error {
	active, err := doc.Active(td, document.KindRoot)
	state := doc.Of(td)
	switch root := state.Authorities.Get(document.KindRoot, id); {
	case err != nil:
		return err
	case active.ID == id:
		return checkNotGivenUp(state, id)
	case state.Rotation != nil:
		return fmt.Errorf("the issuer is under root %s, but rotation %s (phase %s) needs one under root %s",
			id, state.Rotation.ID, state.Rotation.Phase, cmp.Or(state.Rotation.ToRoot, active.ID))
	case root == nil || root.State != document.StateActive || active.HasKey():
		return fmt.Errorf("the issuer is under root %s, which is not in use; `chancery rotate start --root "+
			"--new-root FILE` moves to it", id)
	}
	return nil
}

// checkNotGivenUp refuses an issuer under the root that a rotation removes as compromised, because the request was most
// likely meant for the new root. It accepts the issuer once the predecessor has used a third of its lifetime, so that
// issuance continues.
func checkNotGivenUp(state *document.DomainState, root string) error {
	r := state.Rotation
	if r == nil || r.Reason != document.ReasonCompromised || r.FromRoot != root {
		return nil
	}
	predecessor := state.Succession().Predecessor()
	if predecessor == nil {
		return nil
	}
	if begin, lifetime, err := predecessor.Lifetime(); err != nil || time.Since(begin) > lifetime/3 {
		return nil
	}
	return fmt.Errorf("the issuer is under root %s, which rotation %s removes as compromised; have the new root %s "+
		"sign the request", root, r.ID, r.ToRoot)
}

// check checks a chain against the pending request, and returns the request and the certificates that are sent
// after the issuer's.
func (m *Importer) check(ctx context.Context, chain []*x509.Certificate) (requested, []*x509.Certificate, error) {
	c := m.config
	doc := m.replica.Document().Clone()
	roots, err := m.sources.importingRoots()
	if err != nil {
		return requested{}, nil, err
	}
	r := requested{open: requestOf(doc.OrEmpty(c.Domain), chain)}
	switch active := recertified(doc, c.Domain, roots[0], chain); {
	case active != nil: // the chain is for the active issuer's key, so it needs no request
		r.open = *requestSlot(doc.OrEmpty(c.Domain), roots[0])
		r.key.Ref = active.KeyRef
		r.key.Signer, err = active.OpenKey(ctx, c.Domain, c.Sealer, c.Keys)
	case r.open == nil:
		return r, nil, errors.New("no issuer request is pending; `chancery authority csr` creates one")
	default:
		r.key, err = r.open.Open(ctx, c.Domain, c.Sealer, c.Keys)
	}
	if err != nil {
		return r, nil, fmt.Errorf("importing issuer: %w", err)
	}
	// The chain may bring a renewed root. doc is a copy, so nothing is stored here.
	doc.State(c.Domain).RenewRoots(pki.SelfSignedOf(chain), time.Now())
	bundle, err := doc.Bundle(c.Domain)
	if err != nil {
		return r, nil, err
	}
	trusted, err := bundleOfChain(doc, bundle, roots[0], chain)
	if err != nil {
		return r, nil, err
	}
	between, err := parent.Check(trusted.Domain(), r.key.Signer.Public(), chain, trusted, time.Now())
	if err != nil {
		return r, nil, err
	}
	path := append([]*x509.Certificate{chain[0]}, between...)
	r.root = hex.EncodeToString(pki.ParentID(path[len(path)-1], trusted.All()))
	if err := doc.OrEmpty(c.Domain).Taints().CheckUntainted(path...); err != nil {
		return r, nil, err
	}
	if err := checkFitsClusters(doc, c.Domain, r.root, path, time.Now()); err != nil {
		return r, nil, err
	}
	if err := m.cache.TryOut(r.key.Signer, trusted, path); err != nil {
		return r, nil, fmt.Errorf("issuing certificate %q: %w", chain[0].Subject, err)
	}
	// Unless the root itself issues, add the root's cross-certificates from the chain or the bundle.
	if root := rootWithID(trusted.All(), r.root); root != nil && !pki.SameCA(root[0], path[0]) {
		pool := slices.Concat(chain, bundle.All())
		between = append(slices.Clip(between), pki.CrossCertificates(append(path, root[0]), pool, time.Now())...)
	}
	return r, between, nil
}

// requestOf returns the pending request for a chain's key. If no request has that key, it returns another one, so that
// the check of the chain reports the mismatch. It returns nil only if none is pending.
func requestOf(s *document.DomainState, chain []*x509.Certificate) (open *document.RequestedIssuer) {
	id := ""
	if len(chain) > 0 {
		id, _ = keys.IDOf(chain[0].PublicKey)
	}
	for _, open = range s.Requests() {
		if open.ID == id {
			break
		}
	}
	return open
}

// bundleOfChain returns the roots that an imported chain is checked against: the new root of a rotation if the chain
// leads there, and otherwise those of the active issuer's trust domain.
func bundleOfChain(
	doc *document.Document, all *trust.Bundle, first ExternalRoot, chain []*x509.Certificate,
) (*trust.Bundle, error) {
	only := []*x509.Certificate{first.Certificate}
	if first.Successor && pki.Leads(chain, only...) {
		return trust.NewBundle(first.Domain, all.Generation(), only)
	}
	active, err := doc.Active(all.Domain(), document.KindRoot)
	if err != nil {
		return nil, err
	}
	return all.Of(active.DomainOf(all.Domain())), nil
}

// checkFitsClusters refuses an imported issuer whose path length does not let it sign the issuers of the downstream
// clusters. path lacks the root. Such an issuer is accepted if the active one is running out, because this CA's own
// workloads then need it.
func checkFitsClusters(
	doc *document.Document, td trust.Domain, root string, path []*x509.Certificate, now time.Time,
) error {
	state := doc.OrEmpty(td)
	x := state.Authorities.Get(document.KindRoot, root)
	if x == nil || !state.Hierarchy().NeedsIntermediate(now) {
		return nil
	}
	active, err := doc.Active(td, document.KindIssuer)
	if err != nil || (active.RootID() == root && runsOut(active, now)) {
		return nil
	}
	cert, err := x.X509()
	if err != nil {
		return err
	}
	err = pki.CheckPathLength(append(slices.Clip(path), cert), 1, x.DomainOf(doc.CurrentDomain(td)).String())
	if err != nil {
		return fmt.Errorf("the issuer could not sign the issuers of the downstream clusters: %w", err)
	}
	return nil
}

// runsOut reports whether an issuer is invalid, or in the last quarter of its lifetime.
func runsOut(x *document.Authority, now time.Time) bool {
	begin, lifetime, err := x.Lifetime()
	return err != nil || outsideValidity(x, now) || now.Sub(begin) > lifetime/4*3
}
