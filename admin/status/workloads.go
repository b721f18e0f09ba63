package status

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file is the check of workloads. It judges what they were delivered, whatever the cause. `status`, `why`, the
// console and the metrics all join the replicas' surveys here. A holder is an agent, or another client, that gets SVIDs
// for workloads. Its key identifies it across replicas. Its age is the time since its last report or certificate, in
// milliseconds, and 0 for a connected agent. Its Others are its workloads that are not current, grouped by state.

// Workloads counts the running workloads that depend on renewals.
type Workloads struct {
	Current int `json:"current"`
	Overdue int `json:"overdue"` // their renewal is clearly overdue
	Invalid int `json:"invalid"` // their SVID has expired, or is under a removed root or a tainted key
	Unknown int `json:"unknown"` // they cannot be judged now
	// Unobserved counts the holders of valid SVIDs that can never be judged. They do not make a status incomplete.
	Unobserved int `json:"unobserved"`
	// Complete is set if every replica reported its workloads.
	Complete bool `json:"complete"`
}

// String returns a sentence that counts the current workloads, and says which ones the count may lack.
func (w Workloads) String() string {
	s := text.Phrase(w.Current, "workload holds", "workloads hold") + " a current SVID"
	if !w.Complete {
		s += ", as far as the replicas that reported theirs know"
	}
	if w.Unobserved > 0 {
		s += fmt.Sprintf("; %d more cannot be observed", w.Unobserved)
	}
	if w == (Workloads{Complete: true}) {
		s += "; an agent counts only while a program or proxy uses it"
	}
	return s + "."
}

// WorkloadsAnswer is one replica's survey of workloads.
type WorkloadsAnswer struct {
	Replica string
	Survey  *adminv1.WorkloadSurvey // nil if Err is set
	Err     error
	// describe asks again, for the examples of some holders. It is nil if there is no need.
	describe func(keys []uint64) (*adminv1.WorkloadSurvey, error)
}

// fetchWorkloads returns a server's survey of workloads. CheckWorkloads may use the connection and the context again.
func fetchWorkloads(ctx context.Context, conn grpc.ClientConnInterface, timeout time.Duration) *WorkloadsAnswer {
	a := &WorkloadsAnswer{describe: func(keys []uint64) (*adminv1.WorkloadSurvey, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		q := &adminv1.SurveyWorkloadsRequest{Describe: keys}
		return adminv1.NewFleetClient(conn).SurveyWorkloads(ctx, q, largeResponse)
	}}
	a.Survey, a.Err = a.describe(nil)
	return a
}

// WorkloadsResult is the result of the check.
type WorkloadsResult struct {
	Workloads
	Findings []health.Finding
	Unknown  []string
}

// failingStates are the states that are findings, the worst first.
var failingStates = []adminv1.WorkloadState{
	adminv1.WorkloadState_WORKLOAD_STATE_INVALID, adminv1.WorkloadState_WORKLOAD_STATE_UNSERVED,
	adminv1.WorkloadState_WORKLOAD_STATE_OVERDUE, adminv1.WorkloadState_WORKLOAD_STATE_UNDELIVERED,
	adminv1.WorkloadState_WORKLOAD_STATE_CRASHING, adminv1.WorkloadState_WORKLOAD_STATE_WAITING,
	adminv1.WorkloadState_WORKLOAD_STATE_UNINJECTED,
}

// findingFor returns the finding about n workloads in a failing state.
func findingFor(state adminv1.WorkloadState, n int, examples []*adminv1.WorkloadExample) health.Finding {
	subject := text.Count(n, "workload")
	list := describe(examples, n)
	switch state {
	case adminv1.WorkloadState_WORKLOAD_STATE_INVALID:
		return health.Found("workload.stale", health.Critical, subject, "cannot present a valid SVID%s", list)
	case adminv1.WorkloadState_WORKLOAD_STATE_UNSERVED:
		return health.Found("agent.undelivered", health.Critical, subject, "did not get a valid SVID%s", list)
	case adminv1.WorkloadState_WORKLOAD_STATE_OVERDUE:
		return health.Found("workload.stale", health.Warning, subject, "missed a renewal%s", list)
	case adminv1.WorkloadState_WORKLOAD_STATE_CRASHING:
		return health.Found("proxy.crashing", health.Warning, text.Count(n, "pod"), "cannot keep a proxy running%s", list)
	case adminv1.WorkloadState_WORKLOAD_STATE_WAITING:
		return health.Found("pod.waiting", health.Warning, text.Count(n, "pod"), "cannot start%s", list)
	case adminv1.WorkloadState_WORKLOAD_STATE_UNINJECTED:
		return health.Found("proxy.not-injected", health.Warning, text.Count(n, "pod"), "opted in, but got no proxy%s", list)
	}
	return health.Found("agent.undelivered", health.Warning, subject, "did not get the renewed SVID%s", list)
}

// located is a holder at the replica that had the latest contact with it.
type located struct {
	*adminv1.Holder
	at *WorkloadsAnswer
}

// CheckWorkloads joins the surveys of the replicas. answeredAll is false if a live replica has no answer.
func CheckWorkloads(answers []*WorkloadsAnswer, answeredAll bool) *WorkloadsResult {
	r := new(WorkloadsResult)
	r.Complete = answeredAll
	// A replica may lack the records of renewals that are older than some age. unrecorded is the smallest such age.
	var unrecorded *time.Duration
	for _, a := range answers {
		if a.Survey == nil {
			r.Complete = false
			what := fmt.Sprintf("the workloads of replica %s: %v", a.Replica, a.Err)
			r.Unknown = append(r.Unknown, health.OneLine(what))
		} else if d := a.Survey.GetUnrecordedBefore(); d != nil && (unrecorded == nil || d.AsDuration() < *unrecorded) {
			unrecorded = new(d.AsDuration())
		}
	}
	counts := map[adminv1.WorkloadState]int{}
	failing := map[adminv1.WorkloadState][]located{}
	for _, h := range latestHolders(answers) {
		r.Current += int(h.GetCurrent())
		// A holder that is not connected may have renewed at a replica that did not answer, or without a record.
		mayHaveRenewed := h.GetAge() > 0 && (!r.Complete || mayBeUnrecorded(h.Holder, unrecorded))
		for _, g := range h.GetOthers() {
			state := g.GetState()
			if mayHaveRenewed && state != adminv1.WorkloadState_WORKLOAD_STATE_UNOBSERVED {
				state = adminv1.WorkloadState_WORKLOAD_STATE_UNKNOWN
			}
			counts[state] += int(g.GetCount())
			failing[state] = append(failing[state], h)
		}
	}
	for _, state := range failingStates {
		if n := counts[state]; n > 0 {
			r.Findings = append(r.Findings, findingFor(state, n, examplesOf(failing[state], state)))
		}
	}
	r.Invalid = counts[failingStates[0]] + counts[failingStates[1]]
	r.Overdue = counts[failingStates[2]] + counts[failingStates[3]]
	r.Unobserved = counts[adminv1.WorkloadState_WORKLOAD_STATE_UNOBSERVED]
	r.Workloads.Unknown = counts[adminv1.WorkloadState_WORKLOAD_STATE_UNKNOWN]
	if n := r.Workloads.Unknown; n > 0 {
		r.Unknown = append(r.Unknown, fmt.Sprintf("the SVIDs of %s: a renewal may have been missed here, because pods "+
			"are not listed, an agent is reconnecting, or a replica is silent, removed or has lost its journal",
			text.Count(n, "workload")))
	}
	return r
}

// mayBeUnrecorded reports whether a holder may have renewed since its last known contact, without a record, and need
// not have renewed again yet. Records may be missing for renewals that are older than before.
func mayBeUnrecorded(h *adminv1.Holder, before *time.Duration) bool {
	lifetime := time.Duration(h.GetLifetime()) * time.Second
	return before != nil && h.GetAge() > before.Milliseconds() && *before < lifetime
}

// latestHolders returns for each key the holder with the latest contact, or on a tie the one with more groups of
// workloads that are not current. Agents with one key that are connected to one replica are distinct. An agent that is
// moving can have a stream at two, and then counts once.
func latestHolders(answers []*WorkloadsAnswer) (all []located) {
	size := 0
	for _, a := range answers {
		size = max(size, len(a.Survey.GetHolders()))
	}
	latest := make(map[uint64]located, size)
	for _, a := range answers {
		for _, h := range a.Survey.GetHolders() {
			old, seen := latest[h.GetKey()]
			worse := seen && h.GetAge() == old.GetAge() && len(h.GetOthers()) > len(old.GetOthers())
			if !seen || h.GetAge() < old.GetAge() || worse {
				latest[h.GetKey()] = located{h, a}
			}
		}
	}
	all = make([]located, 0, len(latest))
	for _, a := range answers {
		for _, h := range a.Survey.GetHolders() {
			best := latest[h.GetKey()]
			// Further connected holders are kept if they are at the same replica as the best one, or have no key.
			if best.Holder == h || (h.GetAge() == 0 && (best.at == a || h.GetKey() == 0)) {
				all = append(all, located{h, a})
			}
		}
	}
	return all
}

// examplesOf returns examples of the workloads in a state, from the first few holders that have any.
func examplesOf(holders []located, state adminv1.WorkloadState) (all []*adminv1.WorkloadExample) {
	slices.SortFunc(holders, func(a, b located) int { return cmp.Compare(a.GetKey(), b.GetKey()) })
	byReplica := map[*WorkloadsAnswer][]*adminv1.Holder{}
	for _, h := range holders[:min(len(holders), maxNamed)] {
		byReplica[h.at] = append(byReplica[h.at], h.Holder)
	}
	for a, described := range byReplica {
		if a.describe != nil {
			survey, _ := a.describe(collect.Map(described, (*adminv1.Holder).GetKey)) // the count is right without them
			latest := latestHolders([]*WorkloadsAnswer{{Survey: survey}})
			described = collect.Map(latest, func(h located) *adminv1.Holder { return h.Holder })
		}
		for _, h := range described {
			g := collect.Find(h.GetOthers(), func(g *adminv1.WorkloadGroup) bool { return g.GetState() == state })
			all = append(all, g.GetExamples()...)
		}
	}
	slices.SortFunc(all, func(a, b *adminv1.WorkloadExample) int { return cmp.Compare(a.GetText(), b.GetText()) })
	return all[:min(len(all), maxNamed)]
}

// describe returns the end of a finding about n workloads.
func describe(examples []*adminv1.WorkloadExample, n int) string {
	if len(examples) == 0 {
		return ""
	}
	restarts := collect.Set(examples, (*adminv1.WorkloadExample).GetRestart)
	list := strings.Join(collect.Map(examples, (*adminv1.WorkloadExample).GetText), "; ")
	if n > len(examples) {
		list += fmt.Sprintf("; and %d more", n-len(examples))
	}
	if delete(restarts, ""); len(restarts) == 0 {
		return ": " + list
	}
	return fmt.Sprintf(": %s. Unless another finding has the cause, restart %s", list,
		strings.Join(slices.Sorted(maps.Keys(restarts)), "; "))
}

// AssessWorkloads adds the check of workloads. It takes one answer from each replica that answered Assess.
func (in *Installation) AssessWorkloads(answers []*WorkloadsAnswer) {
	r := CheckWorkloads(answers, len(answers) == len(in.Replicas))
	in.Workloads = &r.Workloads
	in.Findings = append(in.Findings, r.Findings...)
	in.Unknown = append(in.Unknown, r.Unknown...)
}

// WithoutCovered drops from a replica's own findings the one that its survey repeats.
func (a *WorkloadsAnswer) WithoutCovered(findings []health.Finding) []health.Finding {
	return slices.DeleteFunc(findings, func(f health.Finding) bool {
		return a.Survey != nil && f.ID == "agent.undelivered" && f.Subject == syncwire.UndeliveredSubject
	})
}
