package authority

import (
	"context"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Manager is one server's CA. It holds the parts that callers use, passes each new document to them, and runs their
// periodic work. No part refers to the Manager, and each lists the parts that it uses.
type Manager struct {
	*replica.Replica // the replica's copy of the document

	Signing    *Signing          // the issuers that sign SVIDs
	Secrets    *Secrets          // the issuers that sign certificates in Secrets
	Downstream *DownstreamSigner // signs the issuers of other CAs
	CRLs       *CRLs             // the signers and numbers of CRLs
	Revoker    *Revoker          // stores revocations

	Sources   *Sources   // where the issuers under each root come from
	Files     *Files     // the plugged-in files
	SavedKeys *SavedKeys // their keys, saved for this server's next start
	KeptKeys  *KeptKeys  // their keys, sealed into the document for a rotation
	Requests  *Requests  // requests for issuers under external roots
	Importer  *Importer  // the answers to those requests

	Generator   *Generator   // creates keys and certificates of authorities
	CrossSigner *CrossSigner // has the old root certify the new one
	Successors  *Successors  // creates the target of a rotation
	Renewer     *Renewer     // replaces the active issuer outside a rotation
	Activator   *Activator   // decides when a prepared issuer starts to sign

	SecretRenewer *SecretRenewer // keeps the issuers of Secrets

	config        Config
	cache         *Issuers
	secondRenewer *secondRenewer
	results       *renewalLog
	deleter       *keyDeleter
	wake          chan struct{} // wakes reconcileLoop

	invalid bool   // the active issuer was outside its validity at the last take; guarded by the change lock
	taken   uint64 // last version that take saw; guarded by the change lock
}

// CurrentDomain returns the CA's current trust domain.
func (a *Manager) CurrentDomain() trust.Domain { return a.Document().CurrentDomain(a.config.Domain) }

// Bundle returns the roots of the newest document.
func (a *Manager) Bundle() (*trust.Bundle, error) { return a.Document().Bundle(a.config.Domain) }

// take applies a newly adopted document, and wakes reconcileLoop if there may be work for it.
func (a *Manager) take(ctx context.Context, doc *document.Document) {
	if a.taken != doc.Version {
		defer notify.Wake(a.wake)
		a.evictIssuers(doc)
	}
	a.taken = doc.Version
	if invalid := issuerInvalid(doc, a.config.Domain, time.Now()); invalid != a.invalid { // also after a clock jump
		a.invalid = invalid
		defer notify.Wake(a.wake)
	}
	a.Signing.follow(ctx, doc)
}

// evictIssuers forgets the issuers, with their keys, that are neither in the document nor in the plugged-in files.
func (a *Manager) evictIssuers(doc *document.Document) {
	keep := map[string]bool{}
	for _, state := range doc.Domains {
		for i := range state.Authorities {
			keep[state.Authorities[i].ID] = true
		}
	}
	if set := a.Files.newest.Load(); set != nil {
		keep[pki.ID(set.Chain[0])] = true
	}
	a.cache.evict(func(id string) bool { return keep[id] })
}

// HoldsPrepared checks that this server has the keys that the document's next step needs. It returns an error if this
// server cannot open a prepared issuer, or has yet to store a plugged-in key that a rotation needs. A replica
// acknowledges a document only after that, so the leader does not take the key for lost.
func (a *Manager) HoldsPrepared(ctx context.Context) error {
	doc := a.Document()
	if x := a.KeptKeys.unsealed(doc); x != nil {
		return fmt.Errorf("this server has not yet stored the key of plugged-in issuer %s for the rotation", x.ID)
	}
	for next := range doc.OrEmpty(a.config.Domain).Authorities.OfKind(document.KindIssuer) {
		if next.State != document.StatePrepared {
			continue
		}
		use, err := a.cache.Open(ctx, doc, next)
		if err != nil {
			return fmt.Errorf("issuer %s is prepared but cannot be opened on this server: %w", next.ID, err)
		}
		a.cache.Keep(use)
	}
	return nil
}

// LastExpiry returns the time by which all certificates of a replica that was declared dead have expired, or zero if
// their roots have left the bundle.
func (a *Manager) LastExpiry(doc *document.Document, dead *document.LogState) time.Time {
	return doc.LastExpiry(a.config.Domain, dead, MaxTTL(a.config.Profiles))
}
