package backup

import (
	"cmp"
	"crypto/ed25519"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file has the rules for the other keys and credentials of this CA. A rule function gets a pair p in a restore:
// p.d and p.s are the result, which begins as the backup, and p.other and p.theirs are the state that it replaces. In
// the recovery from a theft it gets a stolenState t. The type rule says when each kind of function runs.

// loseBundleKey reports the other state's bundle key if clients that have pinned it would not accept the result's.
func loseBundleKey(p *pair) {
	had := p.theirs.BundleKey.Pin()
	gets := p.s.BundleKey.Pin()
	if had == "" || gets == "" || p.s.Leads(had) {
		return
	}
	kind := OfAdmin
	if recoveredSince(p.d, p.other.Document, p.name) {
		kind = Superseded
	}
	p.missing(kind, ": agents that pinned it reject roots and CRLs signed by "+gets, "the bundle key %s", had)
}

// replaceBundleKey installs the bundle key of the recovery ticket, whose statement leads clients to it. Without a
// ticket, it generates an unrelated key.
func replaceBundleKey(t *stolenState) {
	_, key, _ := ed25519.GenerateKey(nil) // cannot fail
	if t.Ticket != nil {
		key = t.Ticket.Key
		t.s.AddStatement(t.Ticket.Statement)
	} else {
		t.s.KeyHistory = nil // nothing in it leads to the new key
	}
	t.s.BundleKey, t.err = document.SealBundleKey(key, t.lineage, t.sealer)
}

func listBundleKey(t *stolenState) {
	if b := t.s.BundleKey; b != nil {
		t.changed(b.Created, "bundle key %s was created", b.Pin())
	}
}

// recordRecovery records the sealing keys, issuance logs and bundle keys that the recovery retires.
func recordRecovery(t *stolenState) {
	var earlier string
	earlier, t.err = t.s.Recovered.FormerKeys(t.old) // a replica may not have started since an earlier recovery
	r := &document.Recovered{Time: t.By.Time, Logs: cmp.Or(t.s.Recovered, new(document.Recovered)).Logs}
	r.SetFormerKeys(t.StolenKeys+"\n"+earlier, t.sealer)
	r.Logs = collect.AppendNew(r.Logs, publicKeys(t.d, t.s)...)
	t.s.Recovered = r
}

// loseJWTKeys reports the JWT keys that the restore drops, and that may have signed tokens.
func loseJWTKeys(p *pair) {
	for _, k := range p.theirs.JWTKeys.Published() {
		if p.s.JWTKeys.Get(k.ID) == nil && k.State != document.JWTPrepared {
			p.undone(OfIssuer, "JWT key %s (%s): its tokens are rejected until workloads get new ones", k.ID, k.State)
		}
	}
}

func lacksJWTTaint(p *pair) string {
	for _, k := range p.s.JWTKeys.Published() {
		if was := p.theirs.JWTKeys.Get(k.ID); was != nil && was.State == document.JWTTainted {
			return "the taint of JWT key " + k.ID
		}
	}
	return ""
}

func taintJWTKeys(t *stolenState) {
	for _, k := range t.s.JWTKeys.Published() {
		t.s.TaintJWTKey(k.ID, t.By.Time)
	}
}

func loseRequests(p *pair) {
	for _, r := range p.theirs.Requests() {
		if !slices.ContainsFunc(p.s.Requests(), func(own *document.RequestedIssuer) bool { return own.ID == r.ID }) {
			p.undone(OfIssuer, "the pending request for issuer %s: a certificate for it cannot be imported", r.ID)
		}
	}
}

// dropTaintedRequests drops the requests whose keys have become issuers and were stolen since.
func dropTaintedRequests(d *document.Document, _ []State, _ time.Time) {
	const issuer = string(document.KindIssuer)
	for _, s := range d.Domains {
		tainted := s.Taints().Ever()
		s.DropRequests(func(r *document.RequestedIssuer) bool { return tainted[issuer+r.ID] != nil })
	}
}

// keepCredential keeps the later of the two credentials for the parent CA, because the parent refuses every earlier
// one.
func keepCredential(p *pair) {
	own := p.s.Credential
	theirs := p.theirs.Credential
	if theirs == nil || p.stolen {
		return
	}
	newer := own != nil && !p.relation.Precedes() && theirs.Created.After(own.Created)
	if own == nil || p.relation == Later || newer {
		p.s.Credential = theirs
	}
}

func loseAdminCertificates(p *pair) {
	for _, c := range p.theirs.AdminCertificates {
		same := func(own document.AdminCertificate) bool { return own.Hash == c.Hash }
		if p.now.Before(c.NotAfter) && !slices.ContainsFunc(p.s.AdminCertificates, same) {
			p.undone(OfIssuer, "the record of the admin certificate of %s from %s: it ends when its root is replaced",
				c.Path, text.Time(c.Issued))
		}
	}
}

func listAdminCertificates(t *stolenState) {
	for _, c := range t.s.AdminCertificates {
		t.changed(c.Issued, "an admin certificate was issued")
	}
}
