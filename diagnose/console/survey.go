package console

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
)

// statusTimeout leaves time for the page if one replica hangs.
const statusTimeout = pageTimeout / 2

// replica is a server that reported its status for the current page.
type replica struct {
	Name   string
	State  *health.State
	answer *status.Answer
	conn   *client.Conn
	jwt    *adminv1.JWTKeyList

	// agents waits for the replica's survey of its agents, which runs in the background while the page loads.
	agents func() (*adminv1.SurveyAgentsResponse, error)
	// workloads waits for its survey of workloads, which also runs in the background.
	workloads func() *status.WorkloadsAnswer
	// wholeKeys fetches the full keys of its agents, of which keys has only fingerprints. Few pages need them.
	wholeKeys func() []string

	keys      []uint64                 // the sorted fingerprints of its agents
	recovered []*adminv1.SurveyedAgent // stand-ins for healthy agents; see joinAgents
}

// Survey is what the replicas report for one page, and the page's way to ask them for more. It lives for one request.
// The templates read its exported fields. A Loader of an Extension needs only Search, State, Now, AddGap and Gather.
type Survey struct {
	Address  string
	Replicas []*replica       // the leader first
	Problems []health.Finding // the worst first
	// Unasked are the live replicas that did not answer.
	Unasked []string
	// Unknown describes the checks that could not be made, or whose result has not settled.
	Unknown []string
	// Gaps are notes for the reader of the page about data that is missing, as when a call has failed.
	Gaps []string
	// Clusters are the downstream clusters, those with problems first.
	Clusters []status.Cluster
	// Workloads is nil if no replica answered.
	Workloads *status.Workloads
	// Search has the words that the rows of this page must contain.
	Search *paging.Search

	failures []error    // of connecting to the replicas and fetching their status
	judged   bool       // judge has run
	absent   int        // how many machines are connected to no replica
	gapsMu   sync.Mutex // a page may make calls in parallel
}

// LargeResponse admits the longest lists that a server sends.
var LargeResponse = grpc.MaxCallRecvMsgSize(64 << 20)

// fetchReplica fetches one replica's status, and starts its surveys of agents and workloads.
func fetchReplica(ctx context.Context, c *client.Conn, byNode bool) (*replica, error) {
	agents := sync.OnceValues(func() (*adminv1.SurveyAgentsResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		// A summary lists only the agents that may have a problem.
		summary := &adminv1.SurveyAgentsRequest{Summarize: true, ByNode: byNode}
		return status.FetchAgents(ctx, c, summary, LargeResponse)
	})
	go agents()
	workloads := sync.OnceValue(func() *status.WorkloadsAnswer { return status.FetchWorkloads(ctx, c) })
	go workloads()
	limited, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	answer, jwt, err := status.FetchAnswer(limited, c)
	if err != nil {
		return nil, err
	}
	limited, cancel = context.WithTimeout(ctx, statusTimeout/2)
	defer cancel()
	answer.FetchClusters(limited, c)
	return &replica{
		Name: answer.Name(), State: answer.State, answer: answer, conn: c, jwt: jwt, agents: agents,
		workloads: workloads, wholeKeys: sync.OnceValue(func() []string { return fetchWholeKeys(ctx, c) }),
	}, nil
}

// add adds a replica that has answered. The leader goes first.
func (s *Survey) add(r *replica) {
	at := len(s.Replicas)
	if r.State.Store.Leader == r.Name {
		at = 0
	}
	if s.Replica(r.Name) == nil { // two addresses may reach one replica
		s.Replicas = slices.Insert(s.Replicas, at, r)
	}
}

// judge waits for the replicas' agents, and merges the findings. Further calls do nothing.
func (s *Survey) judge() {
	if s.judged {
		return
	}
	s.judged = true
	if len(s.Replicas) == 0 {
		s.Problems = []health.Finding{{ID: "server.down", Severity: health.Critical,
			Subject: "the server",
			Problem: "cannot be queried: " + health.OneLine(fmt.Sprint(errors.Join(s.failures...))),
			Meaning: "Its health is unknown. If no replica is running, nothing is issued.",
			Remedy:  "Check that the server is running, and that this machine and user may reach its admin address."}}
		return
	}
	var answers []*status.Answer
	for _, r := range s.Replicas {
		r.answer.Agents, r.answer.AgentsErr = r.agents()
		r.answer.Workloads = r.workloads()
		answers = append(answers, r.answer)
	}
	s.joinAgents()
	in := s.assess(func(r *replica) ([]*adminv1.SurveyedAgent, []*adminv1.ExpectedAgent) {
		return r.answer.Agents.Agents, r.answer.Agents.Expected
	})
	in.AssessMachines(answers) // assess leaves them out
	s.Problems = in.Report(answers).Findings
	s.Workloads = in.Workloads
	s.absent = len(in.AbsentMachines)
	s.Unknown = in.Unknown
	s.Clusters = in.Clusters
}

// State returns the status of the leader, or else of any replica. It is nil if none answered.
func (s *Survey) State() *health.State {
	if len(s.Replicas) == 0 {
		return nil
	}
	return s.Replicas[0].State
}

// Replica returns the named replica if it answered.
func (s *Survey) Replica(name string) *replica {
	return collect.Find(s.Replicas, func(r *replica) bool { return r.Name == name })
}

// Now returns the server's clock, which is the one that decides expiry.
func (s *Survey) Now() time.Time {
	if state := s.State(); state != nil {
		return state.Time
	}
	return time.Now()
}

// admin returns a client for the leader, or else for any replica that answered.
func (s *Survey) admin() chanceryv1.AdminClient { return chanceryv1.NewAdminClient(s.Replicas[0].conn) }

// explain makes the error of a call readable.
func (s *Survey) explain(err error) error { return client.Explain(s.Address, err) }

// Gather calls all replicas. It fails only if all do, and records other failures as gaps.
func Gather[R any](survey *Survey, call func(*client.Conn) (R, error)) ([]R, error) {
	results, errs := client.Each(survey.Replicas, func(r *replica) (R, error) { return call(r.conn) })
	var answers []R
	var gaps []string
	for i, r := range survey.Replicas {
		if errs[i] != nil {
			gaps = append(gaps, fmt.Sprintf("Replica %s did not answer: %v", r.Name, survey.explain(errs[i])))
		} else {
			answers = append(answers, results[i])
		}
	}
	if len(answers) == 0 {
		return nil, survey.explain(errs[0])
	}
	for _, gap := range gaps {
		survey.AddGap(gap)
	}
	return answers, nil
}

// AddGap records a gap once, although a page may repeat a call.
func (s *Survey) AddGap(gap string) {
	s.gapsMu.Lock()
	defer s.gapsMu.Unlock()
	s.Gaps = collect.AppendNew(s.Gaps, gap)
}
