package planner

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
)

// Dependents names the consumers that may still have a root which has cross-signed a later one. They depend on the
// cross-certificate, and reject new SVIDs without it.
type Dependents struct {
	config  *Config
	linkerd *LinkerdPods
	cross   *CrossSigning
}

// rootUse returns the consumers of all replicas that may lack the newest root. A cluster with such programs counts as
// one.
func (dp *Dependents) rootUse(doc *document.Document, now time.Time) statusrecord.RootUse {
	use := statusrecord.RootUseOf(doc.Live(), dp.config.StatusRecords.All(), now)
	s := doc.Of(dp.config.Domain)
	isSuspected := func(f document.ReportedFinding) bool { return f.ID == "program.stale-roots" }
	isStale := func(f document.ReportedFinding) bool { return isSuspected(f) && f.Subject != syncwire.UnreadSubject }
	for i := range s.Downstream {
		x := &s.Downstream[i]
		switch programs := "programs in cluster " + s.Downstream.Name(x); {
		// A cluster that has expired or never reported adds nothing.
		case !x.Counts(now) || x.Report == nil:
		case slices.ContainsFunc(x.Report.Findings, isStale):
			use.Stale.Add(1, programs)
			use.MayBeStale = true
		case x.Report.NeedsCross:
			use.Unverified.Add(1, programs)
			use.MayBeStale = true
		case slices.ContainsFunc(x.Report.Findings, isSuspected):
			use.Unread().Add(1, programs)
		}
	}
	return use
}

// Describe describes who may still have only an earlier root.
func (dp *Dependents) Describe(doc *document.Document, now time.Time) string {
	use := dp.rootUse(doc, now)
	var parts []string
	if pods, _ := dp.linkerd.oldRootPods(doc.Of(dp.config.Domain), dp.cross.ActiveCross(doc, now), false); pods != "" {
		parts = append(parts, "Linkerd proxies that trust the old root until their pods restart: "+pods)
	}
	if use.Stale.Count > 0 {
		parts = append(parts, "Known to keep old roots: "+use.Stale.String())
	} else if use.MayBeStale {
		parts = append(parts, "An agent that has left its replica, or another cluster, may have programs with old roots")
	}
	if unread := use.Unread(); unread.Count > 0 {
		parts = append(parts, "Not seen to open the current roots: "+unread.String())
	}
	if use.Unverified.Count > 0 {
		parts = append(parts, "Not verified at the last report: "+use.Unverified.String())
	}
	unknown := "Unknown: copies of the roots"
	if len(use.Unknown) > 0 {
		unknown += ", and the consumers of replica " + text.List(use.Unknown, maxNamed)
	}
	if len(doc.Of(dp.config.Domain).Downstream) > 0 {
		unknown += ", and the unverified consumers of other clusters"
	}
	return strings.Join(append(parts, unknown), ". ")
}

// AwaitsDependents reports whether a root rotation would end a cross-certificate that a consumer is known to need. A
// replica that has just restarted may have known of one.
func (dp *Dependents) AwaitsDependents(doc *document.Document, now time.Time) bool {
	c := dp.cross.ActiveCross(doc, now)
	if c == nil || c.NeverServed() {
		return false
	}
	use := dp.rootUse(doc, now)
	return use.MayBeStale || len(use.Unknown) > 0 || dp.linkerd.sparedPods(doc.Of(dp.config.Domain), c) != ""
}

// crossBreaks names the programs that are known to need the cross-certificate which a rotation ends.
func (dp *Dependents) crossBreaks(q Request) []string {
	doc := dp.config.Authority.Document()
	now := time.Now()
	if c := dp.cross.ActiveCross(doc, now); !q.replacesRoot() || c == nil || c.Stopped {
		return nil
	}
	stale := dp.rootUse(doc, now).Stale
	if stale.Count == 0 {
		return nil
	}
	return []string{"new SVIDs lose the cross-certificate, but these programs keep their old roots: " + stale.String()}
}

// trustsThief says who may accept a thief through cross-certificates, or returns "" if there are none. stolen is a root
// that may not be tainted yet.
func (dp *Dependents) trustsThief(doc *document.Document, stolen string, now time.Time) string {
	s := doc.Of(dp.config.Domain)
	tainted := s.Taints().Ever()
	var signers []string
	for _, c := range slices.Backward(s.CrossRecords().All()) {
		// The records are visited from the newest, so a chain of cross-certificates is followed back to its first
		// signer.
		if c.Root == stolen || slices.Contains(signers, c.Root) || tainted[string(document.KindRoot)+c.Root] != nil {
			signers = append(signers, c.Signer)
		}
	}
	if len(signers) == 0 {
		return ""
	}
	return fmt.Sprintf("a program that still has root %s accepts the thief too, through a cross-certificate. %s",
		text.List(signers, maxNamed), dp.Describe(doc, now))
}

// UnreadRoots names the programs that seem to keep their old roots, judging by access times. That is only a guess.
func (dp *Dependents) UnreadRoots() string {
	use := dp.rootUse(dp.config.Authority.Document(), time.Now())
	return use.Unread().String()
}
