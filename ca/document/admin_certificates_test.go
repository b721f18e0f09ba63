package document

import (
	"crypto/x509"
	"fmt"
	"math/big"
	"net/url"
	"testing"
	"time"
)

func adminLeaf(path string, serial int, notAfter time.Time) *x509.Certificate {
	return &x509.Certificate{
		Raw: fmt.Append(nil, serial), SerialNumber: big.NewInt(int64(serial)), AuthorityKeyId: []byte{1},
		URIs: []*url.URL{{Scheme: "spiffe", Host: "td", Path: path}}, NotAfter: notAfter,
	}
}

func TestRecordedAdminCertificatesAreBounded(t *testing.T) {
	s := &DomainState{Authorities: []Authority{{Kind: KindIssuer, ID: "01"}}}
	now := time.Now()
	end := now.Add(time.Hour)
	recorded := func(path string, serial int) bool {
		is, _ := s.AdminCertificates.Find(s.Revocations, adminLeaf(path, serial, end))
		return is
	}
	must(0, s.AdminCertificates.Record(s.Authorities, s.Revocations, adminLeaf("/alice", 1, end), now, now))
	for serial := 2; serial <= 1000; serial++ {
		must(0, s.AdminCertificates.Record(s.Authorities, s.Revocations, adminLeaf("/victor", serial, end), now, now))
	}
	if !recorded("/alice", 1) || !recorded("/victor", 1000) || len(s.AdminCertificates) != 1+maxPerAdmin {
		t.Errorf("after a viewer's flood: %+v", s.AdminCertificates)
	}
	for n := 2000; s.AdminCertificates.Record(s.Authorities, s.Revocations, adminLeaf(fmt.Sprint("/", n), n, end), now, now) == nil; n++ {
		if len(s.AdminCertificates) > maxAdminCertificates {
			t.Fatal("there is no limit")
		}
	}
	later := end.Add(time.Second)
	if must(0, s.AdminCertificates.Record(s.Authorities, s.Revocations, adminLeaf("/bob", 1, later), later, later)); len(s.AdminCertificates) != 1 {
		t.Errorf("%d records remain after their expiry", len(s.AdminCertificates))
	}
	s.Taint(KindIssuer, "01", now)
	if s.AdminCertificates.Record(s.Authorities, s.Revocations, adminLeaf("/bob", 2, later), now, now) == nil {
		t.Error("a certificate was recorded after the taint")
	}
}

func TestRevocationsCoverRecordedAdmins(t *testing.T) {
	now := time.Now()
	before := new(now.Add(-time.Second))
	after := new(now.Add(time.Second))
	leaf := adminLeaf("/alice", 0x7f, now.Add(time.Hour))
	for name, c := range map[string]struct {
		Revocation
		want bool
	}{
		"its serial":       {Revocation{Predicate: Predicate{Serial: "7f"}}, true},
		"another serial":   {Revocation{Predicate: Predicate{Serial: "7e"}}, false},
		"its identity":     {Revocation{Predicate: Predicate{SPIFFEID: "spiffe://new/alice"}}, true},
		"another identity": {Revocation{Predicate: Predicate{SPIFFEID: "spiffe://td/bob"}}, false},
		"restored later":   {Revocation{Predicate: Predicate{SPIFFEID: "spiffe://td/alice"}, Restored: after}, true},
		"restored earlier": {Revocation{Predicate: Predicate{SPIFFEID: "spiffe://td/alice"}, Restored: before}, false},
		"a later time":     {Revocation{Predicate: Predicate{IssuedBefore: after}}, true},
		"an earlier time":  {Revocation{Predicate: Predicate{IssuedBefore: before}}, false},
		"a node":           {Revocation{Predicate: Predicate{IssuedBefore: after, Node: "n"}}, false},
	} {
		s := &DomainState{Authorities: []Authority{{Kind: KindIssuer, ID: "01"}}}
		must(0, s.AdminCertificates.Record(s.Authorities, s.Revocations, leaf, now, now))
		s.Revocations = []Revocation{c.Revocation}
		covered := c.want && c.Serial == ""
		if err := s.AdminCertificates.Record(s.Authorities, s.Revocations, adminLeaf("/alice", 1, now.Add(time.Hour)), now, now); (err != nil) != covered {
			t.Errorf("%s: recording a new certificate: %v", name, err)
		}
		if recorded, revoked := s.AdminCertificates.Find(s.Revocations, leaf); !recorded || revoked != c.want {
			t.Errorf("%s: recorded %t, revoked %t", name, recorded, revoked)
		}
	}
}
