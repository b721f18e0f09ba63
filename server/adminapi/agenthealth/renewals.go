package agenthealth

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// This file finds the connected agents that fail to get SVIDs. It picks suspects from the agents' reports, and then
// queries only the agents that have any.

const (
	// overdueDivisor: agents renew with at least 35% of the lifetime left, so less than a third is overdue.
	overdueDivisor = 3

	queryTimeout  = 3 * time.Second // for all queries of one survey
	maxQueried    = 256             // agents in one survey
	maxPodQueries = 4               // of one node agent
	maxFailure    = 500             // bytes
)

// suspect is a workload whose SVID is missing or looks overdue. Only its agent can tell: it may have just made the
// request, or have asked for a shorter lifetime than the default.
type suspect struct {
	pod, podUID string    // set for a node agent's pod
	notAfter    time.Time // zero if there is no SVID

	podHash []byte // empty unless the workload is a pod
	id      trust.ID
	owner   string // names the workload if it can have annotations
}

// earliestFirst orders suspects by expiry. One without an SVID comes first.
func earliestFirst(a, b suspect) int { return a.notAfter.Compare(b.notAfter) }

// checkRenewals sets Failure or Unknown for each agent with a problem. out[i] belongs to connected[i]. It queries the
// agents with suspects, up to maxQueried of them, those with the earliest expiry first.
func (s *Service) checkRenewals(ctx context.Context, connected []hub.Agent, out []*adminv1.SurveyedAgent) {
	suspects := make([][]suspect, len(connected))
	var due []int
	for i, a := range connected {
		if why := listError(a); why != "" {
			out[i].Failure = "it is not told of new workloads: " + why
			out[i].WithoutSvid = true
		} else if a.Omitted > 0 {
			out[i].Unknown = "the server has no room for its list of SVIDs"
		} else if suspects[i] = s.withoutMisannotated(ctx, a, s.suspectsOf(a), out[i]); len(suspects[i]) > 0 {
			due = append(due, i)
		}
	}
	slices.SortFunc(due, func(i, j int) int { return earliestFirst(suspects[i][0], suspects[j][0]) })
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for n, i := range due {
		if n < maxQueried {
			wg.Go(func() { ask(ctx, connected[i], suspects[i], out[i]) })
		} else {
			unanswered(suspects[i][0], errors.New("too many agents have SVIDs close to expiry to ask all"), out[i])
		}
	}
	wg.Wait()
	for _, one := range out {
		if one.Failure == "" && len(one.Misannotated) > 0 {
			one.Failure = one.Misannotated[0]
		}
	}
}

// suspectsOf returns an agent's suspects, the earliest expiry first. Revoked identities are meant to have no SVID.
func (s *Service) suspectsOf(a hub.Agent) (all []suspect) {
	overdue := time.Now().Add(s.config.Profile.DefaultTTL() / overdueDivisor)
	revocations := s.config.Revocations.Revoked()
	if !a.NodeMode {
		if len(a.Served) == 0 { // a machine's agent may have only its own SVID
			all = append(all, suspect{})
		}
		for _, x := range a.Served {
			if at := x.GetNotAfter().AsTime(); at.Before(overdue) && !revocations.Identity(x.GetSpiffeId()) {
				all = append(all, suspect{notAfter: at})
			}
		}
		if len(all) == 0 {
			return nil
		}
		first := slices.MinFunc(all, earliestFirst) // one query covers all its identities
		first.podHash = []byte(a.Pod)
		first.id, _ = trust.ParseID(a.ID)
		return []suspect{first}
	}
	expiries := map[string]time.Time{}
	for _, x := range a.Served {
		expiries[string(x.GetPodHash())] = x.GetNotAfter().AsTime()
	}
	for _, p := range a.NodePods().GetPods() {
		hash := csr.PodHash(a.Origin.Cluster, p.GetUid())
		at := expiries[string(hash)]
		if !at.Before(overdue) {
			continue
		}
		id, err := trust.WorkloadID(s.config.Authority.CurrentDomain(), p.GetNamespace(), p.GetServiceAccount())
		if err == nil && s.needsSVID(a.Origin.Cluster, hash, id) {
			all = append(all, suspect{
				pod: p.GetNamespace() + "/" + p.GetName(), podUID: p.GetUid(), notAfter: at, podHash: hash, id: id,
			})
		}
	}
	slices.SortStableFunc(all, earliestFirst)
	return all
}

// ask queries an agent about its suspects until it confirms a failure.
func ask(ctx context.Context, a hub.Agent, suspects []suspect, out *adminv1.SurveyedAgent) {
	for _, x := range suspects[:min(len(suspects), maxPodQueries)] {
		report := new(adminv1.AgentReport)
		data, err := a.Query(ctx, x.podUID)
		if errors.Is(err, context.DeadlineExceeded) {
			err = fmt.Errorf("it did not answer within %s", queryTimeout)
		} else if err == nil && (len(data) == 0 || proto.Unmarshal(data, report) != nil) {
			err = errors.New("its report is invalid")
		}
		if err != nil {
			unanswered(x, err, out)
			return
		}
		judgeReport(x, report, out)
		if out.WithoutSvid {
			return
		}
	}
}

// judgeReport records the worst failure in an agent's report. A missing or expired SVID is worse than a failed renewal
// of a valid one.
func judgeReport(x suspect, report *adminv1.AgentReport, out *adminv1.SurveyedAgent) {
	for _, id := range report.GetIdentities() {
		if id.GetSvid() == nil {
			x.notAfter = time.Time{}
		} else {
			x.notAfter = id.GetSvid().GetNotAfter().AsTime()
		}
		invalid := !time.Now().Before(x.notAfter)
		switch why := id.GetError(); {
		// A revoked identity is no failure, and nothing is worse than WithoutSvid.
		case strings.Contains(why, csr.ReasonRevoked), out.WithoutSvid:
		case x.owner != "" && strings.Contains(why, syncwire.ChoiceRefused): // the pod watch did not show it
			addMisannotated(out, x, "its agent was refused the chosen key type or lifetime")
			return
		case why == "" && invalid:
			out.Unknown = x.describe(id.GetName()) + ", and its request is in progress"
		case why != "" && (invalid || out.Failure == ""):
			out.Failure = text.Shorten(x.describe(id.GetName())+": "+why, maxFailure)
			out.WithoutSvid = invalid
		}
	}
	if len(report.GetIdentities()) == 0 {
		out.Unknown = x.describe("") + ", and the agent has not requested one"
	}
}

// unanswered records what the server knows without the agent's report.
func unanswered(x suspect, why error, out *adminv1.SurveyedAgent) {
	what := fmt.Sprintf("%s (%v)", x.describe(""), why)
	if !x.notAfter.IsZero() && time.Now().After(x.notAfter) {
		out.Failure = what
		out.WithoutSvid = true
	} else {
		out.Unknown = what
	}
}

// describe says whose SVID is missing, or when it expires. registration names a machine's registration, or is empty.
func (x suspect) describe(registration string) string {
	who := "its workload"
	if x.pod != "" {
		who = "pod " + x.pod
	} else if registration != "" {
		who = "registration " + registration
	}
	switch {
	case x.notAfter.IsZero():
		return who + " has no SVID"
	case time.Now().After(x.notAfter):
		return "the SVID of " + who + " expired at " + text.Time(x.notAfter)
	}
	return "the SVID of " + who + " expires at " + text.Time(x.notAfter)
}
