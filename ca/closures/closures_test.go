package closures_test

import (
	"crypto/rand"
	"crypto/x509"
	"math/big"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const web, keyCompromise, superseded = "spiffe://td/web", 1, 4

// agentOfCA is an agent of a CA.
type agentOfCA struct {
	closures.Tracker
	root, issuer *pkitest.CA
	serials      int64
}

func newAgentOfCA(t *testing.T) *agentOfCA {
	root := pkitest.New(t, "root", nil)
	return &agentOfCA{root: root, issuer: pkitest.New(t, "issuer", root)}
}

// issue returns a leaf that is valid for an hour from now, with a backdate of a minute.
func (s *agentOfCA) issue(by *pkitest.CA, ids ...string) *x509.Certificate {
	s.serials++
	c := &x509.Certificate{
		SerialNumber: big.NewInt(s.serials), NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour),
	}
	for _, id := range ids {
		c.URIs = append(c.URIs, pkitest.Must(url.Parse(id)))
	}
	return pkitest.Sign(c, by.Cert, pkitest.NewKey().Public(), by.Key)
}

// take applies an update whose CRL has these leaves, with their reasons. Its bundle may have more roots.
func (s *agentOfCA) take(m *chanceryv1.Closures, listed map[*x509.Certificate]int, more ...*x509.Certificate) {
	now := time.Now()
	list := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: now.Add(-time.Hour), NextUpdate: now.AddDate(0, 0, 7)}
	for leaf, reason := range listed {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: leaf.SerialNumber, RevocationTime: now, ReasonCode: reason})
	}
	der := pkitest.Must(x509.CreateRevocationList(rand.Reader, list, s.issuer.Cert, s.issuer.Key))
	b := pkitest.Must(trust.NewBundle(pkitest.Must(trust.ParseDomain("td")), 1, append(more, s.root.Cert)))
	b = b.WithFileCRLs(pkitest.Must(trust.NewCRLs(b, [][]byte{der}, []*x509.Certificate{s.issuer.Cert}, now)))
	if m != nil {
		m.Backdate = durationpb.New(time.Minute)
	}
	s.Take(&chanceryv1.SyncUpdate{Closures: m, Issuers: [][]byte{s.issuer.Cert.Raw}}, b, true)
}

func (s *agentOfCA) list() *closures.List {
	l, _ := s.Current()
	return l
}

func (s *agentOfCA) want(t *testing.T, what string, closes bool, leaf *x509.Certificate, began time.Time, bound bool) {
	t.Helper()
	if v := s.list().Judge(leaf.Raw, began, bound); (v.Reason != "") != closes {
		t.Errorf("%s: %+v", what, v)
	}
}

func TestACutoffSparesWhatCameLaterEvenAfterItsExpiry(t *testing.T) {
	for _, path := range []string{"", "/web"} {
		synctest.Test(t, func(t *testing.T) {
			s := newAgentOfCA(t)
			expired := s.issue(s.issuer, web)
			time.Sleep(3 * time.Hour)
			sibling := s.issue(pkitest.New(t, "sibling", s.root), web)
			time.Sleep(time.Minute)
			last := s.issue(s.issuer, web)
			m := &chanceryv1.Closures{Cutoffs: []*chanceryv1.Closures_Cutoff{{Time: timestamppb.Now(), Path: path}}}
			renewal := s.issue(s.issuer, web)
			s.take(m, map[*x509.Certificate]int{last: 0})
			s.want(t, "expired before the cutoff", true, expired, time.Now(), false)
			s.want(t, "issued at the cutoff", true, last, time.Now(), false)
			s.want(t, "renewed in the same second", false, renewal, time.Now(), false)
			s.want(t, "of another CA", false, sibling, time.Now(), false)
			if v := s.list().Judge(last.Raw, time.Now(), false); v.Broad != (path == "") {
				t.Errorf("path %q: %+v", path, v)
			}
			time.Sleep(10 * time.Second)
			replaced := s.issue(s.issuer, web)
			s.take(m, map[*x509.Certificate]int{renewal: 0, replaced: superseded})
			s.want(t, "the renewal, after a routine revocation", false, renewal, time.Now(), false)
			s.want(t, "later, and superseded", false, replaced, time.Now(), false)
			time.Sleep(3 * time.Hour)
			s.take(m, nil)
			s.want(t, "the renewal has expired", false, renewal, time.Now(), false)
		})
	}
}

func TestIdentitiesSerialsAndEntriesOfCRLs(t *testing.T) {
	s := newAgentOfCA(t)
	leaked, compromised, routine := s.issue(s.issuer, web), s.issue(s.issuer, web), s.issue(s.issuer, web)
	s.take(&chanceryv1.Closures{Paths: []string{"/db"}, Serials: [][]byte{leaked.SerialNumber.Bytes()}},
		map[*x509.Certificate]int{compromised: keyCompromise, routine: 0})
	now := time.Now()
	s.want(t, "a serial", true, leaked, now, false)
	s.want(t, "a compromise that only the CRL has", true, compromised, now, false)
	s.want(t, "a routine entry", false, routine, now, false)
	s.want(t, "an identity in the second URI", true, s.issue(s.issuer, web, "spiffe://td/db"), now, false)
	s.want(t, "the same path in a federated domain", false, s.issue(s.issuer, "spiffe://other/db"), now, true)
	if s.take(nil, nil); !s.list().Empty() {
		t.Errorf("after an update without closures, as from a release that lacks them: %+v", s.list())
	}
}

func TestAStolenRootClosesWhatAThiefCanSign(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newAgentOfCA(t)
		stolen := pkitest.New(t, "stolen", nil)
		lookalike := pkitest.New(t, "issuer", stolen, func(c *pkitest.Spec) { c.SubjectKeyId = s.issuer.Cert.SubjectKeyId })
		s.take(nil, nil, stolen.Cert)
		honest := s.issue(s.issuer, web)
		m := &chanceryv1.Closures{StolenRoots: []*chanceryv1.Closures_StolenRoot{
			{KeyId: stolen.Cert.SubjectKeyId, Removed: timestamppb.Now()},
		}}
		early := time.Now()
		time.Sleep(48 * time.Hour) // the agent is disconnected, and still trusts the root
		began := time.Now()
		s.take(m, nil)
		s.want(t, "the new issuer's name and key ID", true, s.issue(lookalike, web), began, false)
		s.want(t, "no identity", true, s.issue(stolen), began, false)
		s.want(t, "another domain's identity", true, s.issue(stolen, "spiffe://other/a"), began, false)
		s.want(t, "bytes that are no certificate", true, &x509.Certificate{Raw: []byte("?")}, began, true)
		s.want(t, "a federated peer", false, s.issue(pkitest.New(t, "other", nil), "spiffe://other/a"), began, true)
		s.want(t, "an expired leaf under the new root", false, honest, early, false)
		sibling := s.issue(pkitest.New(t, "sibling", s.root), web)
		time.Sleep(time.Minute)
		s.take(m, nil)
		s.want(t, "an unknown issuer, on a later connection", false, sibling, time.Now(), false)

		// An agent that starts, or is upgraded, long after the removal closes nothing.
		later := &agentOfCA{root: s.root, issuer: s.issuer}
		later.take(m, nil)
		time.Sleep(25 * time.Hour)
		if s.take(m, nil); !s.list().Empty() || !later.list().Empty() {
			t.Errorf("long after the removal: %+v and %+v", s.list(), later.list())
		}
	})
}

// Each change drains the pools of all proxies, and makes them ask about each client again.
func TestOnlyNewReasonsChangeTheList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newAgentOfCA(t)
		leaked, late := s.issue(s.issuer, web), s.issue(s.issuer, web)
		node := &chanceryv1.Closures{Cutoffs: []*chanceryv1.Closures_Cutoff{{Time: timestamppb.Now(), Node: "n"}}}
		for _, step := range []struct {
			what    string
			m       *chanceryv1.Closures
			listed  map[*x509.Certificate]int
			settles bool
		}{
			{"a routine revocation", nil, map[*x509.Certificate]int{leaked: 0}, false},
			{"an identity", &chanceryv1.Closures{Paths: []string{"/db"}}, nil, false},
			{"a node", node, map[*x509.Certificate]int{leaked: 0}, true},
			{"a renewed CRL", node, map[*x509.Certificate]int{leaked: 0}, false},
			{"an entry from a replica that was down", node, map[*x509.Certificate]int{leaked: 0, late: 0}, true},
			{"expired entries", node, nil, false},
			{"the end of the revocation", nil, nil, false},
		} {
			before := s.list().Settled
			s.take(step.m, step.listed)
			atOnce := s.list().Settled
			time.Sleep(closures.SettleTime + time.Second)
			if !atOnce.Equal(before) || s.list().Settled.After(before) != step.settles {
				t.Errorf("%s: settled at %v, then %v and %v", step.what, before, atOnce, s.list().Settled)
			}
		}
	})
}
