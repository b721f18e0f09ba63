package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
)

// This file names the consumers that may still have a root which has cross-signed a later one. These dependents of the
// cross-certificate reject new SVIDs without it.

// crossWarning is how long before the end of a cross-certificate a finding names its dependents.
const crossWarning = 30 * 24 * time.Hour

// rootUse returns the consumers of all replicas that may lack the newest root. A cluster with such programs counts as one.
func (pl *Planner) rootUse(doc *document.Document, now time.Time) statusrecord.RootUse {
	use := statusrecord.RootUseOf(doc.Live(), pl.config.StatusRecords.All(), now)
	s := doc.Of(pl.config.Domain)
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

// Dependents describes who may still have only an earlier root.
func (pl *Planner) Dependents(doc *document.Document, now time.Time) string {
	use := pl.rootUse(doc, now)
	var parts []string
	if pods, _ := pl.oldRootPods(doc.Of(pl.config.Domain), pl.ActiveCross(doc, now), false); pods != "" {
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
	if len(doc.Of(pl.config.Domain).Downstream) > 0 {
		unknown += ", and the unverified consumers of other clusters"
	}
	return strings.Join(append(parts, unknown), ". ")
}

// AwaitsDependents reports whether a root rotation would end a cross-certificate that a consumer is known to need. A
// replica that has just restarted may have known of one.
func (pl *Planner) AwaitsDependents(doc *document.Document, now time.Time) bool {
	c := pl.ActiveCross(doc, now)
	if c == nil || c.NeverServed() {
		return false
	}
	use := pl.rootUse(doc, now)
	return use.MayBeStale || len(use.Unknown) > 0 || pl.sparedPods(doc.Of(pl.config.Domain), c) != ""
}

// crossBreaks names the programs that are known to need the cross-certificate which a rotation ends.
func (pl *Planner) crossBreaks(q Request) []string {
	doc := pl.config.Authority.Document()
	now := time.Now()
	if c := pl.ActiveCross(doc, now); !q.replacesRoot() || c == nil || c.Stopped {
		return nil
	}
	stale := pl.rootUse(doc, now).Stale
	if stale.Count == 0 {
		return nil
	}
	return []string{"new SVIDs lose the cross-certificate, but these programs keep their old roots: " + stale.String()}
}

// trustsThief says who may accept a thief through cross-certificates, or returns "" if there are none. stolen is a root
// that may not be tainted yet.
func (pl *Planner) trustsThief(doc *document.Document, stolen string, now time.Time) string {
	s := doc.Of(pl.config.Domain)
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
		text.List(signers, maxNamed), pl.Dependents(doc, now))
}

// UnreadRoots names the programs that seem to keep their old roots, judging by access times. That is only a guess.
func (pl *Planner) UnreadRoots() string {
	use := pl.rootUse(pl.config.Authority.Document(), time.Now())
	return use.Unread().String()
}

// CrossProblems describes the consumers that keep their old roots, those that may depend on a cross-certificate which
// is about to end, and those that may trust a thief through one. Each is empty if there is nothing to report.
func (pl *Planner) CrossProblems() (stale, ending, compromised string) {
	doc := pl.config.Authority.Document()
	now := time.Now()
	s := doc.Of(pl.config.Domain)
	r := s.Rotation
	use := pl.rootUse(doc, now)
	if r != nil && r.Reason == document.ReasonCompromised {
		return use.Stale.String(), "", pl.trustsThief(doc, r.FromRoot, now)
	}
	switch c := pl.ActiveCross(doc, now); {
	case c == nil || c.NeverServed(): // no program can depend on it
	case r != nil && r.FromRoot == c.Root:
		if use.Stale.Count+use.Unread().Count > 0 && r.ToRoot != c.Signer {
			ending = fmt.Sprintf("from root %s ends with rotation %s, which `chancery rotate rollback` reverses. %s",
				c.Signer, r.ID, pl.Dependents(doc, now))
		}
	case !c.Stopped && c.Until.Sub(now) < crossWarning:
		ending = fmt.Sprintf("from root %s leaves new SVIDs at %s. %s",
			c.Signer, text.Time(c.Until), pl.Dependents(doc, now))
	case pl.rootIsDue(doc, now) && pl.AwaitsDependents(doc, now):
		ending = fmt.Sprintf("from root %s may still be needed, so rotation.rootMaxAge waits. %s",
			c.Signer, pl.Dependents(doc, now))
	}
	last := slices.IndexFunc(s.Past, func(p document.PastRotation) bool {
		return p.Kind == document.KindRoot && p.Outcome == document.OutcomeDone
	})
	if use.Suspected() && last >= 0 && s.Past[last].Reason == document.ReasonCompromised {
		compromised = pl.trustsThief(doc, s.Past[last].FromRoot, now)
	}
	return use.Stale.String(), cmp.Or(pl.strandedPods(doc, now), ending), compromised
}
