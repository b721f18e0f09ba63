package fleet

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// This file changes the parent's records of its downstream servers in the authority document.

// recordPeer updates the record of one server from what this replica has received, and reports whether that is worth a
// write. version is that of the document being written. full is set if the document is nearly full, so that the
// server's CRLs may not grow.
func recordPeer(s *document.DomainState, k key, p peer, version uint64, full bool, now time.Time) (changed bool) {
	x := s.Downstream.Get(k.cluster, k.account)
	r := p.received
	if x == nil && r != nil {
		x = addRecord(s, k, r.identity)
	}
	if x == nil || !x.Forgotten.IsZero() {
		return false
	}
	changed = p.contact.Sub(x.Contact) > contactEvery
	x.Contact = clock.Later(x.Contact, p.contact)
	if r == nil {
		return changed
	}
	refused := r.refused
	maxAllowed := allowance(s, x)
	if r.twins {
		refused = twinsText
	}
	// fits tells merge whether the server may have these CRLs. If not, it sets refused to the reason.
	fits := func(all []document.IssuerCRL) bool {
		n := entriesOf(all)
		had := entriesOf(x.CRLs)
		switch {
		case len(all) > maxIssuers:
			refused = fmt.Sprintf("it has had more than %d unexpired issuers", maxIssuers)
		case n > had && full:
			refused = "its CRLs do not fit, because the parent's authority document is nearly full"
		case n > had && n > maxAllowed:
			refused = fmt.Sprintf("its CRLs list %d certificates, and the parent has room for %d of them", n, maxAllowed)
		default:
			return true
		}
		return false
	}
	sent := slices.Clone(r.crls)
	for i := range sent {
		sent[i].Added = version
		x.Until = clock.Later(x.Until, sent[i].Until)
	}
	sent = slices.DeleteFunc(sent, func(c document.IssuerCRL) bool {
		why := checkKeepsEntries(s, x, r, c, now)
		refused = cmp.Or(refused, why)
		return why != ""
	})
	// Merge the shortest CRLs first, so that as many as possible fit.
	slices.SortStableFunc(sent, func(a, b document.IssuerCRL) int { return a.Entries - b.Entries })
	listed := func(root string) bool { return s.Authorities.Get(document.KindRoot, root) != nil }
	crls, took := merge(x.CRLs, sent, listed, now, fits)
	if took {
		x.Changed = version
	}
	// Added is the version in which an issuer's CRL was added, or 0 if the cluster has since discarded that issuer.
	for i := range crls {
		c := &crls[i]
		switch reported := crlOf(r.crls, c.Issuer) != nil; {
		case reported && c.Added == 0: // a rollback has brought a discarded issuer back
			c.Added = version
			x.Changed = version
			changed = true
		case !reported && c.Added != 0 && slices.Contains(r.discarded, c.Issuer):
			c.Added = 0
			changed = true
		}
	}
	refused = cmp.Or(refused, unlisted(crls, r.crls), lostIssuer(s, x, crls, r, now))
	changed = changed || took || refused != x.Refused || !sameJSON(x.Report, &r.report)
	x.CRLs = crls
	x.Refused = refused
	x.Report = &r.report
	return changed
}

// sameJSON reports whether two values have the same JSON encoding.
func sameJSON(a, b any) bool {
	x, errX := json.Marshal(a)
	y, errY := json.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// addRecord adds the record of a server that has started to follow. The record takes the place of the server's entries
// in DownstreamIssuers, and keeps their latest expiry.
func addRecord(s *document.DomainState, k key, identity string) *document.DownstreamServer {
	x := document.DownstreamServer{Cluster: k.cluster, Account: k.account}
	s.DownstreamIssuers = slices.DeleteFunc(s.DownstreamIssuers, func(b document.DownstreamIssuers) bool {
		same := document.IdentityPath(b.To) == document.IdentityPath(identity)
		if same {
			x.Until = clock.Later(x.Until, b.Until)
		}
		return same
	})
	s.Downstream = append(s.Downstream, x)
	return &s.Downstream[len(s.Downstream)-1]
}

func removeRecord(s *document.DomainState, k key) {
	s.Downstream = slices.DeleteFunc(s.Downstream, func(x document.DownstreamServer) bool {
		return x.Cluster == k.cluster && x.Account == k.account
	})
}

// checkAllowed refuses a server that an admin has forgotten or replaced. It also refuses any new account of a forgotten
// cluster, because that cluster can sign tokens for all of the accounts under `issuers`.
func checkAllowed(s *document.DomainState, k key, credential string) *csr.Denial {
	x := s.Downstream.Get(k.cluster, k.account)
	forgotten := func(o document.DownstreamServer) bool { return o.Cluster == k.cluster && !o.Forgotten.IsZero() }
	if i := slices.IndexFunc(s.Downstream, forgotten); x == nil && i >= 0 {
		x = &s.Downstream[i]
	}
	if x == nil || x.Forgotten.IsZero() {
		return checkKey(s, k, credential)
	}
	back := advice.CA{State: s}.Readmit(x)
	back.AtParent = true
	return &csr.Denial{Code: codes.PermissionDenied, Reason: csr.ReasonIdentity, Detail: fmt.Sprintf(
		"the parent has forgotten cluster %s. %s", s.Downstream.Name(x), back)}
}

// keyOf returns the key of a caller's record. Its account is NAMESPACE/NAME, from the caller's SPIFFE ID.
func keyOf(who audit.Requester) key {
	k := key{cluster: who.Cluster}
	if id, err := trust.ParseID(who.SPIFFEID); err == nil {
		namespace, account, _ := id.Workload()
		k.account = namespace + "/" + account
	}
	return k
}

// CheckAllowed returns a *csr.Denial if an admin has forgotten or replaced the caller.
func CheckAllowed(s *document.DomainState, who audit.Requester) error {
	if denial := checkAllowed(s, keyOf(who), who.CredentialID); denial != nil {
		return denial
	}
	return nil
}

// RecordIssuer extends the record of a server that follows this CA, or once did, to cover a new issuer. It creates the
// record if follows is set. ok is false if the server has no record and gets none.
func RecordIssuer(
	s *document.DomainState, who audit.Requester, issuer *x509.Certificate, follows bool, now time.Time,
) (changed, ok bool) {
	k := keyOf(who)
	x := s.Downstream.Get(k.cluster, k.account)
	if x == nil && follows {
		x = addRecord(s, k, who.SPIFFEID)
		changed = true
	}
	// Until is set a sixteenth of the lifetime past the expiry, so that a repeated request causes no write.
	if x != nil && x.Until.Before(issuer.NotAfter) {
		x.Until = issuer.NotAfter.Add(issuer.NotAfter.Sub(now) / 16).UTC()
		changed = true
	}
	return changed, x != nil
}
