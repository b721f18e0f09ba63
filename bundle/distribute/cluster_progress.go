package distribute

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// clusterProgress tells how far the revocations have reached the other CAs of a hierarchy. A downstream server's CRLs
// reach the other clusters through its parent. The parent's state includes them, and so confirms what the others get.
type clusterProgress struct {
	config *Config
	lists  func() *revocation.Lists // returns this CA's CRLs, or nil before the first
}

// downstream returns the servers that follow this one and may have valid leaves.
func (cp clusterProgress) downstream(now time.Time) (_ *document.DomainState, all []*document.DownstreamServer) {
	s := cp.config.state()
	for i := range s.Downstream {
		if x := &s.Downstream[i]; x.Counts(now) {
			all = append(all, x)
		}
	}
	return s, all
}

// awaitDownstream waits until every downstream server that is not silent has applied the revocations, and has the CRLs
// that they cause in the other clusters. A server whose CRL was discarded may send a better one within seconds.
func (cp clusterProgress) awaitDownstream(ctx context.Context) {
	for {
		next := cp.config.Authority.NextDocument()
		now := time.Now()
		s, all := cp.downstream(now)
		revision := s.Revision()
		awaited := func(x *document.DownstreamServer) bool {
			return (x.Applied() < revision || x.Refused != "") && now.Sub(x.Contact) <= document.SilentAfter
		}
		if !slices.ContainsFunc(all, awaited) || !clock.Await(ctx, next) {
			return
		}
	}
}

// downstreamGaps says in which downstream servers the revocations may be incomplete.
func (cp clusterProgress) downstreamGaps() (out []string) {
	s, all := cp.downstream(time.Now())
	if len(s.Revocations) == 0 {
		return nil
	}
	revision := s.Revision()
	for _, x := range all {
		switch name := s.Downstream.Name(x); {
		case x.Report == nil:
			out = append(out, fmt.Sprintf("cluster %s has never reported", name))
		case x.Applied() < revision:
			out = append(out, fmt.Sprintf("cluster %s has not confirmed the newest revocations and CRLs, and last "+
				"reported at %s", name, text.Time(x.Contact)))
		default:
			unenforced := strings.TrimSpace(strings.TrimPrefix(x.Report.Unenforced, heldAtCluster))
			if why := cmp.Or(x.Refused, unenforced, x.Report.Failure); why != "" {
				out = append(out, fmt.Sprintf("cluster %s: %s", name, why))
			}
		}
	}
	for _, p := range forgottenProblems(s, time.Now()) {
		out = append(out, p.Sentence()+". "+ReplaceRoot(s))
	}
	return out
}

// abandonedGaps names the clusters whose SVIDs may still verify after a rollback, although they cannot be revoked.
// A cluster that knows the abandoned root's cross-certificate keeps its issuers under it, as this CA does.
func (cp clusterProgress) abandonedGaps() (out []string) {
	const warning = "cluster %s cannot revoke any SVIDs that it issued under the abandoned root %s; " +
		"its CA did not keep the cross-certificate"
	s, clusters := cp.downstream(time.Now())
	for _, c := range s.CrossSigned {
		hasLeaves := func(a document.Authority) bool {
			abandoned := a.Root == c.Signer && strings.HasSuffix(a.Chain, c.Certificate)
			return abandoned && time.Since(s.Succession().LastSigned(&a)) < cp.config.Profile.MaxTTL()
		}
		cross, _ := pem.Decode([]byte(c.Certificate))
		if cross == nil || !slices.ContainsFunc(s.Authorities, hasLeaves) {
			continue
		}
		stillSigns := func(crl document.IssuerCRL) bool {
			return crl.Added != 0 && bytes.Equal(crl.Chain[len(crl.Chain)-1], cross.Bytes)
		}
		for _, x := range clusters {
			if !slices.ContainsFunc(x.CRLs, stillSigns) {
				out = append(out, fmt.Sprintf(warning, s.Downstream.Name(x), c.Root))
			}
		}
	}
	return out
}

// awaitParent waits until the parent has all revoked certificates of this CA, or ctx is canceled.
func (cp clusterProgress) awaitParent(ctx context.Context) {
	for {
		next := cp.config.Authority.NextDocument()
		if cp.parentGap() == "" || !clock.Await(ctx, next) {
			return
		}
	}
}

// parentGap says how many of this CA's revoked certificates the parent's CRLs lack, or "". It compares entries, because
// a CRL is signed again without a change, and each replica signs its own.
func (cp clusterProgress) parentGap() string {
	s := cp.config.state()
	own := cp.lists()
	if s.Parent == nil || own == nil {
		return ""
	}
	var theirs [][]byte
	for _, c := range s.Parent.CRLs {
		if s.Authorities.Get(document.KindIssuer, c.Issuer) != nil {
			theirs = append(theirs, c.CRL)
		}
	}
	lacking := map[string]bool{}
	for a := range s.Authorities.OfKind(document.KindIssuer) {
		issuer, err := a.X509()
		if err != nil || time.Now().After(issuer.NotAfter) {
			continue
		}
		confirmed := serialsOf(issuer, theirs)
		for serial := range serialsOf(issuer, own.CRLs) {
			if !confirmed[serial] {
				lacking[serial] = true
			}
		}
	}
	if len(lacking) == 0 {
		return ""
	}
	return fmt.Sprintf("the parent has not confirmed %s, which the other clusters may still accept; see "+
		"`chancery status` here and at the parent", text.Count(len(lacking), "revoked certificate"))
}

// serialsOf returns the serial numbers that an issuer's CRLs list.
func serialsOf(issuer *x509.Certificate, crls [][]byte) map[string]bool {
	serials := map[string]bool{}
	for _, der := range crls {
		list, err := x509.ParseRevocationList(der)
		if err != nil || !bytes.Equal(list.AuthorityKeyId, pki.KeyID(issuer)) {
			continue
		}
		for _, e := range list.RevokedCertificateEntries {
			serials[string(e.SerialNumber.Bytes())] = true
		}
	}
	return serials
}
