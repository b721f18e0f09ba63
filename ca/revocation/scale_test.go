package revocation

import (
	"crypto/x509"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// seed logs the intents of many certificates.
func (r *replica) seed(n int) { r.seedFor(web, n, time.Hour) }

// seedFor is seed for an identity on the node n1, and returns the serials.
func (r *replica) seedFor(id string, n int, lifetime time.Duration) []string {
	return r.seedUnder(must(r.authority.Signing.Issuer()).SKI(), id, n, lifetime)
}

func (r *replica) seedUnder(issuer, id string, n int, lifetime time.Duration) (all []string) {
	expiry := time.Now().Add(lifetime)
	serial := append(binary.BigEndian.AppendUint32(nil, r.authority.LogID()), make([]byte, 16)...)
	for ; n > 0; n -= 1000 {
		var records []audit.Record
		for range min(n, 1000) {
			r.log.NextSerial(serial[4:])
			records = append(records, audit.Record{
				Time: time.Now(), Event: audit.Intent, Serial: hex.EncodeToString(serial), SPIFFEID: id,
				Profile: "workload", Issuer: issuer, NotAfter: &expiry, Requester: audit.Requester{Cluster: "east", Node: "n1"},
			})
			all = append(all, records[len(records)-1].Serial)
		}
		must(0, r.issuance.Write(records))
		if len(all)%50_000 == 0 { // the journal is bounded
			must(0, r.issuance.Sequence())
		}
	}
	must(0, r.issuance.Sequence())
	return all
}

// agentCRLs returns the last CRLs as an agent holds them.
func (r *replica) agentCRLs() *trust.CRLs {
	l := r.last.Load()
	var issuers []*x509.Certificate
	for _, der := range l.Issuers {
		issuers = append(issuers, must(x509.ParseCertificate(der)))
	}
	short := must(trust.NewCRLs(l.Bundle, l.CRLs, issuers, time.Now()))
	return must(short.WithFull(l.Bundle, l.FullCRLs, issuers, time.Now()))
}

// A revocation of more than MaxEntries certificates reaches the CRLs of every replica.
func TestD13FleetWideRevocation(t *testing.T) {
	n := MaxEntries + 100
	if process.Full() {
		n = 200_000
	}
	f := newFleet(t)
	f.gather = 0
	a := f.open("a")
	b := f.open("b")
	a.seed(n)
	last := a.issue(db, "n1")
	refresh := func(replicas ...*replica) {
		for _, r := range replicas {
			r.authority.Refresh(t.Context())
			must(0, r.statusRecords.Read(t.Context()))
			must(0, r.manager.Refresh(t.Context()))
			must(0, r.statusRecords.Write(t.Context()))
		}
	}
	refresh(b, a)
	for _, id := range []string{web, db} {
		must(a.authority.Revoker.Revoke(t.Context(), document.Revocation{
			Predicate: document.Predicate{SPIFFEID: id}, Time: time.Now(), Actor: "x", Reason: 1,
		}))
	}
	refresh(a, b, a, b)
	if raw := must(f.shop.StatusRecords(t.Context()))["a"]; len(raw) > 64<<10 {
		t.Errorf("the status record has %d bytes", len(raw))
	}
	ours := a.agentCRLs()
	theirs := b.agentCRLs()
	if s := b.manager.State(); len(s.MissingLogs) > 0 || s.Entries != n+1 || s.Limit != MaxFullEntries {
		t.Errorf("%d of %d entries; missing: %q", s.Entries, s.Limit, s.MissingLogs)
	}
	if !ours.Says(theirs) || theirs.Check(last) == nil {
		t.Error("the replicas' CRLs differ, or lack the last revocation")
	}
	if short, _ := b.listed(); len(short) != MaxEntries || !slices.Contains(short, serial(last)) {
		t.Errorf("the short CRLs have %d entries", len(short))
	}
	if full := must(x509.ParseRevocationList(b.last.Load().FullCRLs[0])); len(full.RevokedCertificateEntries) != n+1 {
		t.Errorf("the full CRL has %d entries", len(full.RevokedCertificateEntries))
	}

	// Neither a replica that has read no status record yet, nor one that has written none, takes entries off the CRLs.
	a.end()
	a = f.open("a")
	must(0, a.manager.Refresh(t.Context()))
	if a.statusRecords.Mine().Omitted > 0 {
		t.Error("after a restart, the status record omits revoked certificates")
	}
	f.open("c")
	if refresh(a); a.agentCRLs().Check(last) == nil {
		t.Error("a revocation is lost while a replica joins")
	}
}
