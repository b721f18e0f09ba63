package siblings

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/pki"
)

// Report is what a CA tells its siblings: what a downstream server tells its parent, and whose CRLs it has.
type Report struct {
	document.Report
	// Pin identifies the CA, so that it recognizes itself in a list that all siblings share.
	Pin string `json:"pin,omitempty"`
	// Idle are the spare roots in its bundle, under which it has no valid certificates.
	Idle []string `json:"idle,omitempty"`
	// CRLs has an entry for each issuer of a sibling whose CRL the answering replica has. It names the live replicas
	// that have not sent that CRL to their agents yet.
	CRLs map[string][]string `json:"crls,omitempty"`
	// Partial is set if that replica has no CRLs of some declared sibling, which other replicas may have.
	Partial bool `json:"partial,omitempty"`
	// Shared is what it knows about the roots and the CAs under them.
	Shared Roots `json:"shared,omitzero"`
}

func (r Report) encode() []byte {
	data, _ := json.Marshal(r) // cannot fail: Bounded has checked the time
	return data
}

// redacted returns the report without the names of pods, machines and replicas. It has the same effect on a sibling's
// gates.
func (r Report) redacted() Report {
	out := Report{Pin: r.Pin, Idle: r.Idle, Partial: r.Partial, Shared: r.Shared, CRLs: map[string][]string{}}
	out.Roots = r.Roots
	out.Signing = r.Signing
	if p := r.Progress; p != nil {
		out.Progress = &document.Progress{ToRoot: p.ToRoot, Phase: p.Phase, Responding: p.Responding}
		if len(p.Waiting) > 0 {
			out.Progress.Waiting = []string{"its rotation: waits; `chancery rotate status` there says for what"}
		}
	}
	for id, lagging := range r.CRLs {
		out.CRLs[id] = nil
		if len(lagging) > 0 {
			out.CRLs[id] = []string{"(not named)"}
		}
	}
	return out
}

// Complete turns the report on a rotation into a Report for siblings. For each sibling's issuer, it lists the live
// replicas whose status records lack that issuer's CRL.
func (s *Selection) Complete(r document.Report, live []document.LogState, records []statusrecord.Record) Report {
	out := Report{Report: r.Bounded(), Shared: s.Roots, CRLs: map[string][]string{}}
	out.Partial = slices.ContainsFunc(s.Lost, func(l Lost) bool { return !l.Expired })
	for _, c := range s.issuers {
		var lagging []string
		for _, l := range live {
			if !slices.ContainsFunc(records, func(n statusrecord.Record) bool {
				return n.Replica == l.Replica && slices.Contains(strings.Fields(n.Evidence.SiblingCRLs), shortID(c))
			}) {
				lagging = append(lagging, l.Replica)
			}
		}
		out.CRLs[pki.ID(c)] = lagging
	}
	return out
}

// shortID stands for an issuer in a status record, which has little room.
func shortID(issuer *x509.Certificate) string {
	sum := sha256.Sum256(issuer.RawSubjectPublicKeyInfo)
	return hex.EncodeToString(sum[:3])
}

// Evidence returns the value of statusrecord.Evidence.SiblingCRLs. If not all issuers fit, it has the newest, since
// only those wait to sign.
func (s *Selection) Evidence() string {
	var ids []string
	newestFirst := func(a, b *x509.Certificate) int { return b.NotBefore.Compare(a.NotBefore) }
	for _, c := range slices.SortedStableFunc(slices.Values(s.issuers), newestFirst) {
		if id := shortID(c); !slices.Contains(ids, id) && (len(ids)+1)*(len(id)+1) <= statusrecord.MaxWhy {
			ids = append(ids, id)
		}
	}
	return strings.Join(ids, " ")
}

// maxRootCRLs limits the signatures that a report makes this CA verify.
const maxRootCRLs = 16

// heard is the last answer of a sibling's server. It is immutable.
type heard struct {
	report *Report // nil if the answer had none
	flaw   string  // why it had none
	stale  bool    // a later attempt has failed
}

// hear records the report from a call, cut to its limits. After a failed call, the previous report is kept as stale.
func (s *source) hear(data []byte, failed error) {
	next := new(heard)
	switch last := s.heard.Load(); {
	case failed != nil && last == nil:
		return
	case failed != nil:
		*next = *last
		next.stale = true
	default:
		r := new(Report)
		if err := json.Unmarshal(data, r); err != nil {
			next.flaw = fmt.Sprintf("its report is invalid: %.200q", err.Error())
			break
		}
		r.Report = r.Bounded()
		for id, names := range r.CRLs {
			r.CRLs[id] = document.Report{Lagging: names}.Bounded().Lagging
		}
		r.Shared.CRLs = r.Shared.CRLs[:min(len(r.Shared.CRLs), maxRootCRLs)]
		next.report = r
	}
	s.heard.Store(next)
}

// distrust returns why some of the CA's consumers may not trust a root, or nil.
func (r *Report) distrust(root string) []string {
	if slices.Contains(r.Roots, root) && (r.Progress == nil || r.Progress.ToRoot != root) {
		return nil
	}
	if p := r.Progress; p != nil && p.ToRoot == root {
		return phases.Outstanding(&r.Report, root, nil, document.PhaseDistribute)
	}
	return []string{fmt.Sprintf("its server: %sadd root %s there", statusrecord.NeedsAction, root)}
}

// uses returns why the CA may have valid certificates under a root, now or later, or nil.
func (r *Report) uses(root string) []string {
	switch p := r.Progress; {
	case !slices.Contains(r.Roots, root) || slices.Contains(r.Idle, root):
		return nil
	case p != nil && p.ToRoot != root:
		return phases.Outstanding(&r.Report, p.ToRoot, nil, document.PhaseReissue)
	case p == nil && r.Signing != root:
		return []string{fmt.Sprintf("its server: may still have certificates under root %s", root)}
	}
	return []string{fmt.Sprintf("its server: %smove it away from root %s", statusrecord.NeedsAction, root)}
}

// distributes reports whether a root is the CA's new one, and has signed nothing there.
func (r *Report) distributes(root string) bool {
	p := r.Progress
	if p == nil || p.ToRoot != root {
		return false
	}
	return p.Phase == document.PhasePrepare || p.Phase == document.PhaseDistribute
}

// lacksCRL returns why some of the CA's consumers may lack the CRL of one of this CA's issuers, or nil. A CA that has
// no CRL of any of them has not declared this one, so waiting would not help.
func (r *Report) lacksCRL(own *document.DomainState, issuer string) []string {
	lagging, has := r.CRLs[issuer]
	declared := r.Partial || r.hasCRLOf(own)
	switch {
	case !has && declared:
		return []string{fmt.Sprintf("its server: has not loaded the CRL of issuer %s", issuer)}
	case len(lagging) > 0:
		return []string{fmt.Sprintf("replica %s: has not distributed the CRL of issuer %s",
			strings.Join(lagging, ", "), issuer)}
	}
	return nil
}

// hasCRLOf reports whether the CA has the CRL of some issuer of this one.
func (r *Report) hasCRLOf(own *document.DomainState) bool {
	return slices.ContainsFunc(own.Authorities, func(a document.Authority) bool {
		_, has := r.CRLs[a.ID]
		return has && a.Kind == document.KindIssuer
	})
}

// IdleRoots returns the value of Report.Idle. leafTTL is the longest lifetime of a certificate.
func IdleRoots(s *document.DomainState, leafTTL time.Duration, now time.Time) (ids []string) {
	for i := range s.Authorities {
		if a := &s.Authorities[i]; a.Kind == document.KindRoot && a.State == document.StateRetiring &&
			!slices.Contains(s.Succession().LeavingRoots(), a.ID) && !s.Succession().RootUsedSince(a.ID, now.Add(-leafTTL)) {
			ids = append(ids, a.ID)
		}
	}
	return ids
}
