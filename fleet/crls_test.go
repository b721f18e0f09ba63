package fleet

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

// parentState is a parent's document with one root, and the means to hand it requests.
type parentState struct {
	t       *testing.T
	root    *pkitest.CA
	bundle  *trust.Bundle
	state   *document.DomainState
	version uint64
}

func newParentState(t *testing.T) *parentState {
	p := &parentState{t: t, root: pkitest.New(t, "root", nil)}
	td := must(trust.ParseDomain("cluster.local"))
	d := document.New()
	must(0, d.Add(td, document.KindRoot, document.Key{}, nil, p.root.Cert))
	p.bundle = must(d.Bundle(td))
	p.state = d.Of(td)
	return p
}

func listsOf(issuer *pkitest.CA, number int64, entries int, changes ...func(*x509.RevocationList)) siblings.Lists {
	list := &x509.RevocationList{
		Number: big.NewInt(number), ThisUpdate: time.Now().Add(-time.Hour), NextUpdate: time.Now().Add(time.Hour),
	}
	for i := range entries {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: big.NewInt(int64(i + 1)), RevocationTime: list.ThisUpdate})
	}
	for _, change := range changes {
		change(list)
	}
	der := must(x509.CreateRevocationList(rand.Reader, list, issuer.Cert, issuer.Key))
	return siblings.Lists{CRLs: [][]byte{der}, Issuers: [][]byte{issuer.Cert.Raw}}
}

// send records a cluster's CRLs, and returns its record.
func (p *parentState) send(cluster string, l siblings.Lists) *document.DownstreamServer {
	r := &received{identity: "spiffe://cluster.local/ns/chancery/sa/server"}
	k := key{cluster, "chancery/server"}
	r.crls, r.refused = verify(l, p.bundle, time.Now())
	p.version++
	recordPeer(p.state, k, peer{contact: time.Now(), received: r}, p.version, false, time.Now())
	return p.state.Downstream.Get(k.cluster, k.account)
}

func TestOnlyCRLsThatEveryProxyAcceptsAreShared(t *testing.T) {
	p := newParentState(t)
	issuer := pkitest.New(t, "issuer", p.root)
	below := listsOf(pkitest.New(t, "below", issuer), 1, 0)
	below.Issuers = append(below.Issuers, issuer.Cert.Raw)
	damaged := listsOf(issuer, 1, 0)
	damaged.CRLs[0][len(damaged.CRLs[0])-1] ^= 1
	for name, c := range map[string]struct {
		lists   siblings.Lists
		refused string
	}{
		"garbage":           {siblings.Lists{CRLs: [][]byte{{1}}, Issuers: [][]byte{{2}}}, "is unusable"},
		"a wrong signature": {damaged, "is unusable"},
		"from the future":   {listsOf(issuer, 1, 0, func(l *x509.RevocationList) { l.ThisUpdate = time.Now() }), "clock"},
		"an extension": {listsOf(issuer, 1, 0, func(l *x509.RevocationList) {
			l.ExtraExtensions = []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 27}, Value: []byte{1}}}
		}), "extension"},
		"too many":             {siblings.Lists{CRLs: make([][]byte, maxIssuers+1)}, "the limit is"},
		"under another root":   {listsOf(pkitest.New(t, "issuer", pkitest.New(t, "root", nil)), 1, 0), ""},
		"of a CA further down": {below, ""},
		"of the root":          {listsOf(p.root, 1, 0), ""},
	} {
		x := p.send("west", c.lists)
		if len(x.CRLs) > 0 || !strings.Contains(x.Refused, c.refused) || (c.refused == "" && x.Refused != "") {
			t.Errorf("%s: %d CRLs were stored; refused: %q", name, len(x.CRLs), x.Refused)
		}
	}
	if x := p.send("west", listsOf(issuer, 1, 2)); len(x.CRLs) != 1 || x.Refused != "" || x.CRLs[0].Entries != 2 ||
		x.CRLs[0].Root != pki.ID(p.root.Cert) || !x.Until.Equal(issuer.Cert.NotAfter) {
		t.Errorf("a good CRL: %+v", x)
	}
}

// Agents refuse an update that takes a CRL number back, and with it the update's roots.
func TestAClusterCannotTakeACRLBack(t *testing.T) {
	p := newParentState(t)
	issuer := pkitest.New(t, "issuer", p.root)
	changed := p.send("west", listsOf(issuer, 5, 1)).Changed
	for _, l := range []siblings.Lists{{}, listsOf(issuer, 4, 0), listsOf(issuer, 5, 0)} {
		if x := p.send("west", l); len(x.CRLs) != 1 || x.CRLs[0].Entries != 1 || x.Changed != changed {
			t.Errorf("the record has %+v", x)
		}
	}
	if x := p.report(listsOf(issuer, 6, 0)); x.CRLs[0].Entries != 0 || x.CRLs[0].Added != changed {
		t.Errorf("after a newer CRL, the record has %+v", x)
	}
}

func TestAClusterCannotCrowdOutTheOthers(t *testing.T) {
	p := newParentState(t)
	east := pkitest.New(t, "east", p.root)
	west := pkitest.New(t, "west", p.root)
	p.send("east", listsOf(east, 1, 0))
	const reserved = maxEntries / 2 / 2
	if x := p.send("west", listsOf(west, 1, maxEntries-reserved)); x.Refused != "" {
		t.Error(x.Refused)
	}
	if x := p.send("west", listsOf(west, 2, maxEntries-reserved+1)); !strings.Contains(x.Refused, "has room for") {
		t.Errorf("beyond its allowance: %q", x.Refused)
	}
	if x := p.send("east", listsOf(east, 2, reserved)); x.Refused != "" || x.CRLs[0].Entries != reserved {
		t.Errorf("within its reserve: %q", x.Refused)
	}
	for i := range maxIssuers {
		x := p.send("west", listsOf(pkitest.New(t, fmt.Sprint("issuer ", i), p.root), 1, 0))
		if len(x.CRLs) != min(i+2, maxIssuers) {
			t.Fatalf("with %d issuers, it has %d CRLs", i+2, len(x.CRLs))
		}
	}
}

func TestAForgottenClusterChangesNothing(t *testing.T) {
	p := newParentState(t)
	issuer := pkitest.New(t, "issuer", p.root)
	p.send("west", listsOf(issuer, 1, 1)).Forgotten = time.Now()
	if x := p.send("west", listsOf(issuer, 2, 0)); x.CRLs[0].Entries != 1 || x.Counts(time.Now()) ||
		checkAllowed(p.state, key{x.Cluster, x.Account}, "") == nil {
		t.Errorf("its record is %+v", x)
	}
}

func TestAParentCannotRevokeTheFuture(t *testing.T) {
	d := document.New()
	td := must(trust.ParseDomain("cluster.local"))
	now := time.Now()
	events, refused := followRevocations(d, td, []document.Revocation{
		{ID: "0000000000000001", Predicate: document.Predicate{IssuedBefore: new(now.Add(ca.LeafTTLLimit))}},
		{ID: "0000000000000002", Predicate: document.Predicate{SPIFFEID: "spiffe://next.example/ns/a/sa/b"}},
		{ID: "3", Predicate: document.Predicate{Serial: "01"}},
	}, now)
	if all := d.Revocations(td); len(all) != 1 || all[0].SPIFFEID == "" || len(events) != 1 || refused == nil {
		t.Errorf("it has %+v; refused: %v", all, refused)
	}
}
