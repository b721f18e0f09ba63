package enforcement

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
)

// Verdict is what becomes of a restriction on some workloads.
type Verdict struct {
	Enforcer dataplane.Enforcer `json:"enforcer"`
	Outcome  Outcome            `json:"outcome"`
	Reason   string             `json:"reason,omitempty"`
	// Expected marks an outcome that raises no finding: the pods are outside the mesh, or nothing is restricted.
	Expected bool `json:"expected,omitempty"`
}

const (
	// NoEvidence is the reason for a proxy that one replica knows nothing of.
	NoEvidence = "this replica has no evidence that the proxy has it"
	// AttachedToNothing starts the warning about an object that selects no workload.
	AttachedToNothing = "attached to nothing"
)

// CohortVerdict is the verdict on a policy for one of chancery.v1.WorkloadCohorts.
type CohortVerdict struct {
	Verdict
	Cohort int `json:"cohort"`
}

// link matches a Markdown link.
var link = regexp.MustCompile(`\[([^]]*)\]\([^)]*\)`)

// Plain returns a name or a note without its Markdown.
func Plain(text string) string {
	if !strings.ContainsAny(text, "`]") {
		return text
	}
	return strings.ReplaceAll(link.ReplaceAllString(text, "$1"), "`", "")
}

// Judge returns the verdict on a restriction. seen is set if the server has evidence that the proxy has received the
// restriction.
func (r *Restriction) Judge(e dataplane.Enforcer, s Setup, seen bool) Verdict {
	c := r.On(e, s)
	v := Verdict{Enforcer: e, Outcome: c.Outcome, Reason: c.Note, Expected: r.Advisory}
	switch {
	case c.Outcome != Enforced:
	case c.ByHand:
		v.Outcome = Unconfirmed
		v.Reason = Plain(c.Note)
	case !seen:
		v.Outcome = Unconfirmed
		v.Reason = NoEvidence
	case r.Advisory:
		v.Outcome = Logged
		v.Reason = ""
	default:
		v.Reason = ""
	}
	return v
}

// Gap reports whether the verdict calls for a warning and a finding.
func (v Verdict) Gap() bool { return !v.Expected && (v.Outcome == NotEnforced || v.Outcome == Closes) }

// Warning describes the verdict in words that do not change as pods come and go.
func (v Verdict) Warning() string {
	return outcomes[v.Outcome] + " for " + names[v.Enforcer][2] + ": " + v.Reason
}

// Count describes some workloads with an enforcer, such as "2 pods with ztunnel (shop/a, shop/b)".
func Count(e dataplane.Enforcer, g dataplane.Group) string {
	words, known := names[e]
	if !known { // from a newer server
		words = [3]string{1: "workload with " + string(e), 2: "workloads with " + string(e)}
	}
	text := text.Phrase(g.Workloads, words[1], words[2])
	if len(g.Examples) == 0 {
		return text
	}
	more := ""
	if g.Workloads > len(g.Examples) {
		more = ", ..."
	}
	return text + " (" + strings.Join(g.Examples, ", ") + more + ")"
}

// Share is a group of workloads that have the same verdict.
type Share struct {
	Verdict
	dataplane.Group
}

// String describes the share in words that can follow a restriction's name, such as "enforced for 2 pods with ztunnel".
func (s Share) String() string {
	if (s.Outcome == Enforced && s.Reason == "") || s.Outcome == Logged {
		s.Examples = nil
	}
	text := cmp.Or(outcomes[s.Outcome], string(s.Outcome)) + " for " + Count(s.Enforcer, s.Group)
	if s.Reason != "" {
		text += ": " + s.Reason
	}
	if s.Expected && (s.Outcome == NotEnforced || s.Outcome == Closes) {
		text += " (raises no finding)"
	}
	return text
}

// Shares has one Share for each verdict, gaps first.
type Shares []Share

// Add counts more workloads.
func (all *Shares) Add(v Verdict, g dataplane.Group) {
	i, found := slices.BinarySearchFunc(*all, v, func(s Share, v Verdict) int {
		return cmp.Or(cmp.Compare(s.rank(), v.rank()), cmp.Compare(s.Outcome, v.Outcome),
			cmp.Compare(s.Enforcer, v.Enforcer), cmp.Compare(s.Reason, v.Reason))
	})
	if !found {
		*all = slices.Insert(*all, i, Share{Verdict: v})
	}
	(*all)[i].Group = (*all)[i].Plus(g)
}

// rank orders verdicts: gaps first, and expected outcomes last.
func (v Verdict) rank() int {
	switch {
	case v.Gap():
		return 0
	case !v.Expected:
		return 1
	}
	return 2
}

// Where returns the shares whose verdicts pass a test.
func (all Shares) Where(test func(Verdict) bool) Shares {
	return slices.DeleteFunc(slices.Clone(all), func(s Share) bool { return !test(s.Verdict) })
}

// Total returns the workloads of all shares.
func (all Shares) Total() (g dataplane.Group) {
	for _, s := range all {
		g = g.Plus(s.Group)
	}
	return g
}

// String describes the shares in one line.
func (all Shares) String() string {
	texts := collect.Map(all, Share.String)
	return strings.Join(texts, "; ")
}

// Open reports whether the verdict is a gap that lets traffic pass.
func (v Verdict) Open() bool { return v.Gap() && v.Outcome == NotEnforced }

// Holds reports whether a proxy that is up to date has the restriction, or a stricter one.
func (v Verdict) Holds() bool {
	return v.Outcome == Enforced || v.Outcome == Closes || v.Outcome == Logged
}

// Notice is the verdict on one policy for one pod.
type Notice struct {
	Policy string `json:"policy"`
	Verdict
}

// String describes the notice in a sentence without a full stop.
func (n Notice) String() string { return n.Policy + ": " + n.Warning() }
