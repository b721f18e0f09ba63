package fleet

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// restoredNumber is the first CRL number after a restore.
const restoredNumber = 1<<32 + 1

func TestAClusterMirrorsTheContentOfARevocation(t *testing.T) {
	td := must(trust.ParseDomain("cluster.local"))
	now := time.Now()
	revocation := func(id string, restored time.Duration) []document.Revocation {
		r := document.Revocation{ID: strings.Repeat(id, 16), Time: now.Add(-time.Hour)}
		r.SPIFFEID = "spiffe://cluster.local/ns/a/sa/b"
		if restored != 0 {
			r.Restored = new(now.Add(restored))
		}
		return []document.Revocation{r}
	}
	byScope := func(all []document.Revocation) []document.Revocation {
		all[0].Actor = document.ScopedActor("sam")
		return all
	}
	const early, late = -2 * time.Minute, -time.Minute
	for name, c := range map[string]struct {
		first, then []document.Revocation
		restored    time.Duration
		searches    bool
	}{
		"revoked again":           {revocation("1", early), revocation("1", 0), 0, true},
		"restored again":          {revocation("1", early), revocation("1", late), late, true},
		"an earlier restoration":  {revocation("1", late), revocation("1", early), late, false},
		"lost":                    {revocation("1", 0), nil, 0, false},
		"lost, and then restored": {revocation("1", 0), revocation("2", late), late, false},

		"an admin's is lost, and a scope restores": {revocation("1", 0), byScope(revocation("2", late)), 0, false},
		"a scope's is lost, and it restores":       {byScope(revocation("1", 0)), byScope(revocation("2", late)), late, false},
	} {
		d := document.New()
		must(followRevocations(d, td, c.first, now))
		d.Version++
		must(followRevocations(d, td, c.then, now))
		got := d.Revocations(td)[0]
		restored := time.Duration(0)
		if got.Restored != nil {
			restored = got.Restored.Sub(now)
		}
		if restored != c.restored || (got.Version == d.Version) != c.searches {
			t.Errorf("%s: the cluster has %+v", name, got)
		}
	}
}

func TestClustersConfirmAgainAfterTheParentIsRestored(t *testing.T) {
	d := document.New()
	td := must(trust.ParseDomain("cluster.local"))
	d.State(td).Downstream = []document.DownstreamServer{{Report: &document.Report{Applied: 100}}}
	if s := must(d.Reissue(0)).Of(td); s.Downstream[0].Applied() >= s.Revision() {
		t.Error("the report in the backup counts")
	}
}

// report records a request of the cluster west, which has applied everything.
func (p *parentState) report(l siblings.Lists, discarded ...string) *document.DownstreamServer {
	r := &received{report: document.Report{Applied: p.version}, discarded: discarded}
	k := key{"west", "chancery/server"}
	r.crls, r.refused = verify(l, p.bundle, time.Now())
	p.version++
	recordPeer(p.state, k, peer{contact: time.Now(), received: r}, p.version, false, time.Now())
	return p.state.Downstream.Get(k.cluster, k.account)
}

// A rollback brings back an issuer that the cluster had discarded.
func TestAnIssuerThatReturnsCountsAgain(t *testing.T) {
	p := newParentState(t)
	issuer := pkitest.New(t, "issuer", p.root)
	next := pkitest.New(t, "next", p.root)
	id := pki.ID(issuer.Cert)
	p.report(listsOf(issuer, 5, 0))
	if x := p.report(listsOf(next, 6, 0), id); crlOf(x.CRLs, id).Added != 0 {
		t.Fatal("the issuer does not count as discarded")
	}
	p.report(listsOf(issuer, 7, 0), id)
	if got := pending(p.state, p.version-1, time.Now()); !slices.Contains(got, id) {
		t.Errorf("it may sign before every replica has its CRL; pending are %q", got)
	}
	p.report(listsOf(issuer, 7, 0), id)
	if got := pending(p.state, p.version, time.Now()); len(got) > 0 {
		t.Errorf("after everybody has it, pending are %q", got)
	}
}

func TestACopyOfAClusterLiftsNoRevocation(t *testing.T) {
	p := newParentState(t)
	issuer := pkitest.New(t, "issuer", p.root)
	p.report(listsOf(issuer, 5, 2))
	for _, c := range []struct {
		name         string
		number       int64
		sent, stored int
		refused      string
	}{
		{"a restored copy", restoredNumber, 0, 2, "lacks 2 revoked certificates"},
		{"the copy with the entries", restoredNumber + 1, 2, 2, ""},
		{"the original with another", 6, 3, 2, "lacks 1 revoked certificate"},
		{"the original with a higher number", restoredNumber + 2, 3, 3, ""},
		{"after an expiry", restoredNumber + 3, 1, 1, ""},
	} {
		x := p.report(listsOf(issuer, c.number, c.sent))
		if x.CRLs[0].Entries != c.stored || !strings.Contains(x.Refused, c.refused) || (c.refused == "" && x.Refused != "") {
			t.Errorf("%s: %d entries are stored; refused: %q", c.name, x.CRLs[0].Entries, x.Refused)
		}
	}
	if x := p.send("drill", listsOf(issuer, restoredNumber+4, 0)); len(x.CRLs) > 0 || x.Refused == "" {
		t.Errorf("under another name, the record has %+v", x)
	}
}

func TestAClusterTakesOverTheParentsCopyOfItsCRL(t *testing.T) {
	p := newParentState(t)
	td := must(trust.ParseDomain("cluster.local"))
	issuer := pkitest.New(t, "issuer", p.root)
	stored := func(number int64, entries int) []document.IssuerCRL {
		crls, _ := verify(listsOf(issuer, number, entries), p.bundle, time.Now())
		return crls
	}
	for name, c := range map[string]struct {
		before, theirs    []document.IssuerCRL
		number            int64
		entries, adopted  int
		raises, mayOutbid bool
	}{
		"its own, with expired entries": {before: stored(5, 2), theirs: stored(5, 2), number: 6, mayOutbid: true},
		"restored without its log":      {before: stored(5, 2), theirs: stored(6, 3), number: restoredNumber, adopted: 3},
		"a copy has revoked":            {before: stored(5, 0), theirs: stored(restoredNumber, 1), number: 5, adopted: 1},
		"a copy lacks an entry":         {theirs: stored(restoredNumber, 0), number: 5, entries: 1, raises: true},
		"the same number":               {theirs: stored(5, 0), number: 5, entries: 1, raises: true},
		"only outranked":                {theirs: stored(restoredNumber, 0), number: 5, raises: true, mayOutbid: true},
	} {
		d := document.New()
		must(0, d.Add(td, document.KindRoot, document.Key{}, nil, p.root.Cert))
		must(0, d.Add(td, document.KindIssuer, document.Key{Ref: "issuer"}, nil, issuer.Cert))
		s := d.State(td)
		own := listsOf(issuer, c.number, c.entries)
		s.Parent = &document.Parent{CRLs: c.theirs}
		s.CRL = &document.CRL{Number: uint64(c.number), Content: "any"}
		adoptEntries(d, s, c.before, own)
		raised := len(raiseNumber(s, own, c.mayOutbid)) > 0
		if len(s.Revocations) != c.adopted || raised != c.raises ||
			(raised && s.CRLNumber != pki.CRLNumber(pki.ParseCRL(c.theirs[0].CRL))) {
			t.Errorf("%s: %d entries are adopted, and the number is %d", name, len(s.Revocations), s.LastCRL().Number)
		}
	}
}

func TestTwoCAsUnderOneNameAreNoticed(t *testing.T) {
	var p peer
	original := new(link)
	other := new(link)
	now := time.Now()
	p.heard(original, received{}, now)
	if p.heard(other, received{}, now.Add(time.Second)); p.received.twins {
		t.Error("a change of the leader counts as a copy")
	}
	if p.heard(original, received{}, now.Add(2*time.Second)); !p.received.twins {
		t.Error("the copy is not noticed")
	}
	if p.closed(other, now.Add(3*time.Second)); p.received.twins {
		t.Error("the copy still counts after its stream has closed")
	}
}

func TestARevocationIsIncompleteWhileALostIssuerIsValid(t *testing.T) {
	for _, discarded := range []bool{false, true} {
		p := newParentState(t)
		old := pkitest.New(t, "old", p.root)
		lists := listsOf(pkitest.New(t, "new", p.root), 1, 0)
		p.report(listsOf(old, 1, 0))
		var ids []string
		if discarded {
			ids = []string{pki.ID(old.Cert)}
		}
		if x := p.report(lists, ids...); x.Refused != "" {
			t.Errorf("before any revocation: %s", x.Refused)
		}
		p.version++
		p.state.Revocations = []document.Revocation{{Version: p.version}}
		for range 2 {
			if x := p.report(lists); strings.Contains(x.Refused, pki.ID(old.Cert)) == discarded {
				t.Errorf("discarded: %t; refused: %q", discarded, x.Refused)
			}
		}
	}
}
