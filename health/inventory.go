package health

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Inventory describes a trust domain's authorities, from the authority document and the active chain.
type Inventory struct {
	Document  Document
	RenewedBy string
	Certs     []Certificate
	Stores    map[string]string // key locations, by "issuer ID" or "root ID"
}

// Take returns the inventory. chain is the active chain, starting with the issuer, and is empty if there is no issuer
// yet. plugged is set if the chain comes from plugged-in files. roots may then include some that the document lacks.
func Take(d *document.Document, td trust.Domain, chain, roots []*x509.Certificate, plugged bool,
	now time.Time) (*Inventory, error) {
	inv := &Inventory{RenewedBy: RenewedByServer, Stores: map[string]string{},
		Document: Document{Version: d.Version, Logs: []Log{}}}
	for _, l := range d.Logs {
		inv.Document.Logs = append(inv.Document.Logs, Log{l.ID, l.Key, l.Replica, l.DeclaredDead != nil})
	}
	known := map[string]bool{}         // the certificates that were added, by DER
	tainted := map[string]*time.Time{} // by kind and ID
	// add lists a certificate once, with the kind under which it is first added.
	add := func(kind, state string, inUse bool, c *x509.Certificate) {
		if id := string(c.Raw); !known[id] {
			known[id] = true
			one := NewCertificate(kind, state, inUse, c, now)
			// A root that also issues is listed once, whichever of its roles was tainted.
			one.Tainted = cmp.Or(tainted[kind+" "+one.ID], tainted[KindIssuer+" "+one.ID], tainted[KindRoot+" "+one.ID])
			inv.Certs = append(inv.Certs, one)
		}
	}
	state := d.Of(td)
	states := map[string]string{} // the authorities' states, by ID
	if state != nil {
		if err := inv.read(state, states, tainted); err != nil {
			return nil, err
		}
	}
	stateOf := func(c *x509.Certificate) string { return cmp.Or(states[pki.ID(c)], string(document.StateActive)) }
	for _, r := range roots {
		add(KindRoot, stateOf(r), len(chain) > 0 && isParent(r, chain[len(chain)-1]), r)
	}
	for i := len(chain) - 1; i >= 0; i-- {
		kind := KindIntermediate
		if i == 0 {
			kind = KindIssuer
		}
		add(kind, stateOf(chain[i]), true, chain[i])
	}
	if plugged {
		inv.RenewedBy = RenewedByFiles
	}
	if state == nil {
		return inv, nil
	}
	for i := range state.Authorities { // add those that are in neither the bundle nor the chain
		c, err := state.Authorities[i].X509()
		if err != nil {
			return nil, err
		}
		add(string(state.Authorities[i].Kind), string(state.Authorities[i].State), false, c)
	}
	return inv, nil
}

// read fills inv from the trust domain's part of the document. It also fills states, by authority ID, and tainted, by
// kind and ID.
func (inv *Inventory) read(d *document.DomainState, states map[string]string, tainted map[string]*time.Time) error {
	inv.Document.Generation = d.Generation
	if key := d.PublicBundleKey(); key != nil {
		inv.Document.BundleKey = trust.KeyFingerprint(key)
	}
	if key := d.History().Last().Recovery; len(key) > 0 {
		inv.Document.RecoveryKey = trust.KeyFingerprint(key)
	}
	for _, r := range d.Requests() {
		inv.Document.Requested = &r.Created
	}
	for i := range d.Authorities {
		a := &d.Authorities[i]
		if states[a.ID] != string(document.StateActive) { // one key may have several certificates
			states[a.ID] = string(a.State)
		}
		tainted[string(a.Kind)+" "+a.ID] = a.Tainted
		store := StoreOf(a)
		inv.Stores[string(a.Kind)+" "+a.ID] = store
		if a.Kind == document.KindRoot && a.State == document.StateActive && store == StoreElsewhere {
			inv.RenewedBy = RenewedByImport
		}
		// Created is compared with the clock, so skip a retiring authority: it may date from a wrong clock that has
		// been corrected since.
		if a.State != document.StateRetiring &&
			(inv.Document.Created == nil || a.Created.After(*inv.Document.Created)) {
			inv.Document.Created = &a.Created
		}
	}
	return nil
}

// Key locations other than a key store.
const (
	StoreState     = "sealed in the state"
	StoreElsewhere = "kept elsewhere"
)

// StoreOf describes where an authority's key is stored.
func StoreOf(a *document.Authority) string {
	switch scheme, _, _ := strings.Cut(a.KeyRef, ":"); {
	case scheme == "file":
		return "encrypted file"
	case scheme == "pkcs11":
		return "token"
	case scheme == "secret":
		return "Kubernetes Secret"
	case scheme == "awskms" || scheme == "gcpkms" || scheme == "azurekms":
		return "cloud KMS"
	case scheme != "":
		return "key store " + scheme
	case len(a.Key) > 0:
		return StoreState
	}
	return StoreElsewhere
}

// isParent reports whether c is the root or names it as its issuer. It does not verify the signature.
func isParent(root, c *x509.Certificate) bool {
	lacksKeyID := len(c.AuthorityKeyId) == 0 || len(root.SubjectKeyId) == 0
	keyFits := lacksKeyID || bytes.Equal(root.SubjectKeyId, c.AuthorityKeyId)
	return root.Equal(c) || (bytes.Equal(root.RawSubject, c.RawIssuer) && keyFits)
}
