package staged

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/text"
	"github.com/chancery-project/chancery/internal/lib/text/human"
)

// This file names the consumers that may still have a root which has cross-signed a later one.

// crossWarning is how long before the end of a cross-certificate a finding names its dependents.
const crossWarning = 30 * 24 * time.Hour

// rootUse returns the consumers of all replicas that may lack the newest root. A cluster with such programs counts as one.
func (m *Manager) rootUse(doc *document.Document, now time.Time) board.RootUse {
	use, s := board.RootUseOf(doc.Live(), m.config.Notes(), now), doc.Of(m.config.Domain)
	isStale := func(f document.ReportedFinding) bool { return f.ID == "program.stale-roots" }
	for i := range s.Downstream {
		if x := &s.Downstream[i]; x.Counts(now) && x.Report != nil && slices.ContainsFunc(x.Report.Findings, isStale) {
			use.Stale.Add(1, "programs in cluster "+s.DownstreamName(x))
			use.MayBeStale = true
		}
	}
	return use
}

// dependents describes who may still have only an earlier root.
func (m *Manager) dependents(doc *document.Document, now time.Time) string {
	use := m.rootUse(doc, now)
	var parts []string
	if use.Stale.Count > 0 {
		parts = append(parts, "Known to keep old roots: "+use.Stale.String())
	} else if use.MayBeStale {
		parts = append(parts, "An agent reported a program with old roots, and then left its replica")
	}
	if use.Unverified.Count > 0 {
		parts = append(parts, "Not verified at the last report: "+use.Unverified.String())
	}
	unknown := "Unknown: copies of the roots"
	if len(use.Unknown) > 0 {
		unknown += ", and the consumers of replica " + human.List(use.Unknown, maxNamed)
	}
	if len(doc.Of(m.config.Domain).Downstream) > 0 {
		unknown += ", and the unverified consumers of other clusters"
	}
	return strings.Join(append(parts, unknown), ". ")
}

// awaitsDependents reports whether a root rotation would end a cross-certificate that a consumer is known to need. A
// replica that has just restarted may have known of one.
func (m *Manager) awaitsDependents(doc *document.Document, now time.Time) bool {
	if m.activeCross(doc, now) == nil {
		return false
	}
	use := m.rootUse(doc, now)
	return use.MayBeStale || len(use.Unknown) > 0
}

// trustsThief says who may accept the thief of a root through cross-certificates, or returns "" if there are none.
func (m *Manager) trustsThief(doc *document.Document, root string, now time.Time) string {
	all := doc.Of(m.config.Domain).AllCrossSigned()
	var signers []string
	for range all {
		if i := slices.IndexFunc(all, func(c document.CrossSigned) bool { return c.Root == root }); i >= 0 {
			root = all[i].Signer
			signers = append(signers, root)
		}
	}
	if len(signers) == 0 {
		return ""
	}
	return fmt.Sprintf("a program that still has root %s accepts the thief too, through a cross-certificate. %s",
		human.List(signers, maxNamed), m.dependents(doc, now))
}

// CrossProblems describes the consumers that may depend on a cross-certificate which is about to end, and those that
// may trust a thief through one. Each is empty if there is nothing to report.
func (m *Manager) CrossProblems() (ending, compromised string) {
	doc, now := m.config.Authority.Document(), time.Now()
	s := doc.Of(m.config.Domain)
	r := s.Rotation
	if r != nil && r.Reason == document.ReasonCompromised {
		return "", m.trustsThief(doc, r.FromRoot, now)
	}
	use := m.rootUse(doc, now)
	hasStale := use.Stale.Count > 0
	switch c := m.activeCross(doc, now); {
	case c == nil:
	case r != nil && r.FromRoot == c.Root:
		if hasStale && r.ToRoot != c.Signer {
			ending = fmt.Sprintf("from root %s ends with rotation %s, which `chancery rotate rollback` reverses. %s",
				c.Signer, r.ID, m.dependents(doc, now))
		}
	case !c.Stopped && c.Until.Sub(now) < crossWarning:
		ending = fmt.Sprintf("from root %s leaves new SVIDs at %s. %s",
			c.Signer, text.Time(c.Until), m.dependents(doc, now))
	case use.MayBeStale && m.rootIsDue(doc, now):
		ending = fmt.Sprintf("from root %s is still needed, so rotation.rootMaxAge waits. %s",
			c.Signer, m.dependents(doc, now))
	}
	last := slices.IndexFunc(s.Past, func(p document.PastRotation) bool { return p.Kind == document.KindRoot })
	if hasStale && last >= 0 && s.Past[last].Reason == document.ReasonCompromised {
		compromised = m.trustsThief(doc, s.Past[last].FromRoot, now)
	}
	return ending, compromised
}
