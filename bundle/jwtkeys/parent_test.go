package jwtkeys

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

func reportOf(public crypto.PublicKey) document.ReportedJWTKey {
	der := must(x509.MarshalPKIXPublicKey(public))
	return document.ReportedJWTKey{ID: document.JWTKeyID(der), Public: der}
}

func newKeys(n int) (all []document.ReportedJWTKey) {
	for range n {
		all = append(all, reportOf(must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)).Public()))
	}
	return all
}

// addClusters makes a CA the parent of clusters that share their keys, and have issuers for a day.
func addClusters(s *document.DomainState, n int) *document.DomainState {
	s.Fleet.JWTKeys = document.Shared
	for i := range n {
		s.Downstream = append(s.Downstream, document.DownstreamServer{
			Cluster: fmt.Sprint("c", i), Account: "a/b", Until: time.Now().Add(day), Report: new(document.Report),
		})
	}
	return s
}

func TestTheParentRefusesKeys(t *testing.T) {
	own := newKeys(1)[0]
	others := newKeys(1)
	fresh := newKeys(maxClusterKeys + 1)
	p384 := reportOf(must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader)).Public())
	p521 := reportOf(must(ecdsa.GenerateKey(elliptic.P521(), rand.Reader)).Public())
	for _, c := range []struct {
		reported []document.ReportedJWTKey
		refusal  string
		admitted int
	}{
		{fresh, "has 8 keys, which is the limit", maxClusterKeys},
		{[]document.ReportedJWTKey{others[0], fresh[0]}, "cluster c1 uses this key ID", 1},
		{[]document.ReportedJWTKey{own}, "the parent uses this key ID", 0},
		{[]document.ReportedJWTKey{{ID: others[0].ID, Public: fresh[0].Public}}, "not that of the key", 0},
		{[]document.ReportedJWTKey{p384}, "", 1},
		{[]document.ReportedJWTKey{p521}, "not a P-256 or P-384 key", 0},
		{[]document.ReportedJWTKey{{ID: strings.Repeat("\n", 9000), Public: []byte{1}}}, "not a P-256 or P-384 key", 0},
		{[]document.ReportedJWTKey{{ID: others[0].ID}, fresh[0], fresh[0]}, "", 1},
	} {
		s := addClusters(&document.DomainState{JWTKeys: []document.JWTKey{{ID: own.ID}}}, 2)
		now := time.Now()
		x := &s.Downstream[0]
		Record(s, &s.Downstream[1], others, now)
		Record(s, x, c.reported, now)
		refused := x.JWT.Refused
		if !strings.Contains(refused, c.refusal) || (refused == "") != (c.refusal == "") || len(refused) > 200 {
			t.Errorf("refused %q; want %q", refused, c.refusal)
		}
		if n := len(s.Hierarchy().FleetJWTKeys()); n != c.admitted+1 {
			t.Errorf("%s: the fleet has %d keys", c.refusal, n)
		}
		if Record(s, x, c.reported, now.Add(time.Minute)) {
			t.Errorf("%s: the same report causes another write", c.refusal)
		}
	}
}

func TestACopyOfAClusterNeitherRemovesKeysNorLiftsATaint(t *testing.T) {
	s := addClusters(new(document.DomainState), 1)
	now := time.Now()
	keys := newKeys(2)
	x := &s.Downstream[0]
	tainted := keys[0]
	current := keys[1]
	original := []document.ReportedJWTKey{current, {ID: tainted.ID}}
	Record(s, x, keys, now)
	for range 10 {
		Record(s, x, original, now)
		Record(s, x, []document.ReportedJWTKey{tainted}, now)
		if now = now.Add(30 * time.Second); !slices.Equal(x.JWT.Published(), []string{current.ID}) {
			t.Fatalf("the parent has %+v", x.JWT)
		}
	}
	var p document.Parent
	if err := new(Controller).Distribute(&p, s, 0, now); err != nil || len(p.JWTKeys) != 2 || p.JWTKeys[0].JWK != nil {
		t.Errorf("the copy is not told of the taint: %+v, %v", p.JWTKeys, err)
	}
	if Record(s, x, nil, now.Add(unreportedTime)); len(x.JWT.Published()) > 0 {
		t.Error("a key stays although nobody reports it")
	}
}

func TestTheParentRemembersTheTaintsOfKeysThatItNeverHad(t *testing.T) {
	s := addClusters(new(document.DomainState), 1)
	now := time.Now()
	keys := newKeys(2 * maxClusterTaints)
	x := &s.Downstream[0]
	var tainted []document.ReportedJWTKey
	for _, k := range slices.Backward(keys) {
		tainted = slices.Insert(tainted, 0, document.ReportedJWTKey{ID: k.ID})
		if Record(s, x, tainted, now); Record(s, x, tainted, now) {
			t.Fatalf("with %d taints, the same report causes another write", len(tainted))
		}
	}
	if Record(s, x, keys[:1], now); len(x.JWT.Keys) != maxClusterTaints || len(x.JWT.Published()) > 0 {
		t.Errorf("the parent has %+v", x.JWT.Keys)
	}
}

func TestOnlyItsOwnRecordTaintsAClustersKey(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", &Config{})
		a.c.leader.cluster = "east"
		f.after(0)
		key := a.signsWith()
		for _, cluster := range []string{"west", "east"} {
			a.change(t, func(d *document.Document) {
				d.State(td).Parent = &document.Parent{JWTKeys: []document.SharedJWTKey{{ID: key, Cluster: cluster}}}
			})
			if f.after(0); (a.signsWith() == key) != (cluster == "west") {
				t.Errorf("after a taint in the record of %s: %v", cluster, a.c.Status())
			}
		}
	})
}

func TestAnOlderFleetSharesNothing(t *testing.T) {
	s := addClusters(new(document.DomainState), 1)
	now := time.Now()
	s.Fleet = document.Fleet{}
	var p document.Parent
	recorded := Record(s, &s.Downstream[0], newKeys(1), now)
	if recorded || new(Controller).Distribute(&p, s, 0, now) != nil || p.JWTKeys != nil {
		t.Errorf("the parent has %+v, and sends %+v", s.Downstream[0].JWT, p.JWTKeys)
	}
}

// discoveredIDs returns the keys that an OIDC verifier gets.
func discoveredIDs(t *testing.T, m *member) (ids []string) {
	w := httptest.NewRecorder()
	m.c.Discovery.Wrap(nil).ServeHTTP(w, httptest.NewRequest("GET", keysPath, nil))
	var set jose.JSONWebKeySet
	static := string(must(m.c.Discovery.documents()).GetJwks())
	if err := json.Unmarshal(w.Body.Bytes(), &set); err != nil || static != w.Body.String() {
		t.Fatalf("the key set is invalid, or differs from the static file: %v", err)
	}
	for _, k := range set.Keys {
		if k.Use == "sig" && k.Algorithm == "ES256" && k.IsPublic() {
			ids = append(ids, k.KeyID)
		}
	}
	return ids
}

func TestTheParentServesAllKeysAndReportsTooMany(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", &Config{Issuer: "https://id.example", KeyLifetime: "100h"})
		f.after(0)
		report := func(cluster, keys int) {
			a.change(t, func(d *document.Document) {
				Record(d.State(td), &d.State(td).Downstream[cluster], newKeys(keys), time.Now())
			})
		}
		a.change(t, func(d *document.Document) { addClusters(d.State(td), 15) })
		for i := range 14 {
			report(i, 7)
		}
		if report(14, 1); len(a.c.Problems()) > 0 {
			t.Errorf("with 100 keys: %v", a.c.Problems())
		}
		report(0, 2)
		var ids []string
		for _, p := range a.c.Problems() {
			ids = append(ids, p.ID)
		}
		if !slices.Equal(ids, []string{"jwt.refused", "jwt.too-many-keys"}) {
			t.Errorf("with 101 keys and one refused: %v", a.c.Problems())
		}
		f.after(0)
		bundle := must(spiffebundle.Parse(td, must(must(SPIFFEBundles(a.Document(), td, 0))[0].Marshal())))
		counts := []int{len(discoveredIDs(t, a)), len(bundle.Keys), len(sentKeys(t, a)[td.String()])}
		if !slices.Equal(counts, []int{101, 101, 101}) {
			t.Errorf("discovery, the bundle and agents have %d keys", counts)
		}
		for range 3 {
			f.after(day)
		}
		if n := len(discoveredIDs(t, a)); n != 1 || len(a.c.Problems()) > 0 {
			t.Errorf("after the clusters' issuers have expired: %d keys, %v", n, a.c.Problems())
		}
	})
}

func TestAClusterWithItsOwnIssuerServesOnlyItsOwnKeys(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", &Config{Issuer: "https://east.example"})
		other := newKeys(1)[0]
		f.after(0)
		for issuer, want := range map[string]int{"https://parent.example": 1, "https://east.example": 2} {
			a.change(t, func(d *document.Document) {
				d.State(td).Parent = &document.Parent{
					JWTIssuer: issuer, JWTKeys: []document.SharedJWTKey{{ID: other.ID, JWK: must(encodeReported(other))}},
				}
			})
			if ids := discoveredIDs(t, a); len(ids) != want || must(a.c.Signer.Active()).Issuer != "https://east.example" {
				t.Errorf("under %s, it serves %q as %s", issuer, ids, must(a.c.Signer.Active()).Issuer)
			}
		}
	})
}
