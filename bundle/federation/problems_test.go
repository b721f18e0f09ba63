package federation

import (
	"crypto/x509"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

func TestBundleWithoutAUsableKeyIsReported(t *testing.T) {
	w := newPartnership(t).serve()
	a := w.server("a", w.federated())
	for _, c := range []struct {
		bundle   string
		reported bool
	}{
		{`{"spiffe_sequence": 1, "keys": [{"kty": "RSA", "kid": "k", "use": "sig", "e": "AQAB", "n": "AQAB"}]}`, true},
		{`{"spiffe_sequence": 2, "keys": []}`, false},
		{string(w.json()), false},
	} {
		r := a.peers.Load().relation[partner].Relationship
		must(a.Take(t.Context(), r, must(spiffebundle.Parse(partner, []byte(c.bundle))), false))
		all := a.Problems()
		if reported := len(all) == 1 && strings.Contains(all[0].Problem, "no usable key"); reported != c.reported {
			t.Errorf("%s: %v", c.bundle, all)
		}
	}
}

// aged returns a root with some of its lifetime left.
func aged(t *testing.T, lifetime, left time.Duration) *x509.Certificate {
	return pkitest.New(t, "root", nil, func(s *pkitest.Spec) {
		s.NotAfter = time.Now().Add(left)
		s.NotBefore = s.NotAfter.Add(-lifetime)
	}).Cert
}

func TestAnImportWithoutAUsableEntryChangesNothing(t *testing.T) {
	w := newPartnership(t)
	a := w.server("a", nil)
	take := func(bundle []byte, older bool) error {
		_, err := a.ImportTrust(t.Context(),
			&chanceryv1.ImportTrustRequest{TrustDomain: partner.String(), Bundle: bundle, Older: older})
		return err
	}
	must(0, take(w.json(), false))
	expired := aged(t, time.Hour, -time.Minute)
	w.show(1, expired)
	for bundle, want := range map[string]string{
		`{"keys": [{"kty": "RSA", "kid": "k", "use": "sig", "e": "AQAB", "n": "AQAB"}]}`:              "plain JWK Set",
		`{"keys": [{"kty": "EC", "use": "X509-SVID"}, {"kty": "EC", "kid": "k", "use": "jwt-svid"}]}`: "has no root",
		`{"keys": []}`:   "it is empty",
		string(w.json()): "its last root expired",
	} {
		for _, older := range []bool{false, true} {
			err := take([]byte(bundle), older)
			if !strings.Contains(fmt.Sprint(err), want) || a.known().bundleOf(partner).Sequence != 7 {
				t.Errorf("got %v, want %q and no change", err, want)
			}
		}
	}
	w.show(8, expired, root("next"))
	onlyJWT := `{"spiffe_sequence": 9, "keys": [{"kty": "RSA", "kid": "k", "use": "jwt-svid"}]}`
	for _, usable := range [][]byte{w.json(), []byte(onlyJWT)} {
		if err := take(usable, false); err != nil {
			t.Error(err)
		}
	}
}

func TestABundleIsReportedBeforeItsLastRootExpires(t *testing.T) {
	const day = 24 * time.Hour
	w := newPartnership(t).serve()
	a := w.server("a", w.federated())
	imported := must(trust.ParseDomain("c.example"))
	for i, c := range []struct {
		lifetime, left time.Duration
		want           string // the findings of the fetched domain b and of the imported domain c
	}{
		{day, 12 * time.Hour, ""}, // SPIRE's default, just before it prepares the next root
		{day, 7 * time.Hour, ""},
		{day, 4 * time.Hour, "c warning"},
		{day, time.Hour, "b warning c warning"},
		{3650 * day, 31 * day, ""},
		{3650 * day, 29 * day, "c warning"}, // SPIRE prepares the next root with 30 days left
		{3650 * day, 6 * day, "b warning c warning"},
		{day, -time.Minute, "b critical c critical"},
	} {
		b := &spiffebundle.Bundle{Domain: partner, Sequence: uint64(i), HasSequence: true, Roots: []*x509.Certificate{
			aged(t, c.lifetime, c.left), aged(t, c.lifetime, c.left-c.lifetime/2),
		}}
		b.Keys = []spiffebundle.Key{{JWK: []byte(`{"kty":"EC","use":"jwt-svid","kid":"k"}`)}}
		must(a.Take(t.Context(), a.peers.Load().relation[partner].Relationship, b, false))
		must(a.ImportTrust(t.Context(),
			&chanceryv1.ImportTrustRequest{TrustDomain: imported.String(), Bundle: must(b.Marshal())}))
		var got []string
		for _, p := range a.Problems() {
			if p.ID != "federation.expiring" {
				t.Errorf("got %v", p)
			}
			severity := string(p.Severity)
			got = append(got, strings.TrimPrefix(p.Subject, "trust domain ")[:1], severity)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
