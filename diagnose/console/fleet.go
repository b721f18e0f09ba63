package console

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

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

// fleet is what the replicas report for one page. It lives for one request, and the templates read its exported fields.
type fleet struct {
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

	search   *paging.Search // the words that the rows of this page must contain
	parser   *exportParser
	failures []error    // of connecting to the replicas and fetching their status
	judged   bool       // judge has run
	absent   int        // how many machines are connected to no replica
	gapsMu   sync.Mutex // a page may make calls in parallel
}

// survey asks every replica for its status, and starts to ask for its agents in the background. With byNode, the agents
// are grouped by node. If the old connections fail, it dials again once. Call judge before using the agents or the
// problems.
func (s *servers) survey(ctx context.Context, byNode bool) *fleet {
	f, justDialed := s.ask(ctx, byNode)
	if justDialed {
		return f
	}
	noneAnswered := len(f.Replicas) == 0 // the connections may have outlived their server
	incomplete := len(f.failures)+len(f.Unasked) > 0
	if (noneAnswered && s.reset(0)) || (incomplete && s.reset(redialInterval)) {
		f, _ = s.ask(ctx, byNode)
	}
	return f
}

// ask is one attempt of survey. fresh reports whether the connections were dialed for this attempt.
func (s *servers) ask(ctx context.Context, byNode bool) (f *fleet, fresh bool) {
	f = &fleet{Address: s.address, parser: &s.parser}
	dialing, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	conns, fresh, err := s.get(dialing)
	if err != nil {
		f.failures = append(f.failures, err)
	}
	replicas, errs := client.Each(conns, func(c *client.Conn) (*replica, error) {
		return fetchReplica(ctx, c, byNode)
	})
	for i, r := range replicas {
		if errs[i] != nil {
			f.failures = append(f.failures, client.Explain(s.address, errs[i]))
			continue
		}
		f.add(r)
	}
	if state := f.State(); state != nil {
		for _, r := range state.Store.Replicas {
			if r.DeclaredDead == nil && f.Replica(r.Name) == nil {
				f.Unasked = append(f.Unasked, r.Name)
			}
		}
	}
	return f, fresh
}

// fetchReplica fetches one replica's status, and starts its surveys of agents and workloads.
func fetchReplica(ctx context.Context, c *client.Conn, byNode bool) (*replica, error) {
	agents := sync.OnceValues(func() (*adminv1.SurveyAgentsResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		// A summary lists only the agents that may have a problem.
		summary := &adminv1.SurveyAgentsRequest{Summarize: true, ByNode: byNode}
		return status.FetchAgents(ctx, c, summary, largeResponse)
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
func (f *fleet) add(r *replica) {
	at := len(f.Replicas)
	if r.State.Store.Leader == r.Name {
		at = 0
	}
	if f.Replica(r.Name) == nil { // two addresses may reach one replica
		f.Replicas = slices.Insert(f.Replicas, at, r)
	}
}

// judge waits for the replicas' agents, and merges the findings. Further calls do nothing.
func (f *fleet) judge() {
	if f.judged {
		return
	}
	f.judged = true
	if len(f.Replicas) == 0 {
		f.Problems = []health.Finding{{ID: "server.down", Severity: health.Critical,
			Subject: "the server", Problem: "cannot be queried: " + health.OneLine(fmt.Sprint(errors.Join(f.failures...))),
			Meaning: "Its health is unknown. If no replica is running, nothing is issued.",
			Remedy:  "Check that the server is running, and that this machine and user may reach its admin address."}}
		return
	}
	var answers []*status.Answer
	for _, r := range f.Replicas {
		r.answer.Agents, r.answer.AgentsErr = r.agents()
		r.answer.Workloads = r.workloads()
		answers = append(answers, r.answer)
	}
	f.joinAgents()
	in := f.assess(func(r *replica) ([]*adminv1.SurveyedAgent, []*adminv1.ExpectedAgent) {
		return r.answer.Agents.Agents, r.answer.Agents.Expected
	})
	in.AssessMachines(answers) // assess leaves them out
	f.Problems = in.Report(answers).Findings
	f.Workloads = in.Workloads
	f.absent = len(in.AbsentMachines)
	f.Unknown = in.Unknown
	f.Clusters = in.Clusters
}

// State returns the status of the leader, or else of any replica. It is nil if none answered.
func (f *fleet) State() *health.State {
	if len(f.Replicas) == 0 {
		return nil
	}
	return f.Replicas[0].State
}

// Replica returns the named replica if it answered.
func (f *fleet) Replica(name string) *replica {
	return collect.Find(f.Replicas, func(r *replica) bool { return r.Name == name })
}

// Now returns the server's clock, which is the one that decides expiry.
func (f *fleet) Now() time.Time {
	if s := f.State(); s != nil {
		return s.Time
	}
	return time.Now()
}

// admin returns a client for the leader, or else for any replica that answered.
func (f *fleet) admin() chanceryv1.AdminClient { return chanceryv1.NewAdminClient(f.Replicas[0].conn) }

// explain makes the error of a call readable.
func (f *fleet) explain(err error) error { return client.Explain(f.Address, err) }

// gather calls all replicas. It fails only if all do, and records other failures in f.Gaps.
func gather[R any](f *fleet, call func(*client.Conn) (R, error)) ([]R, error) {
	results, errs := client.Each(f.Replicas, func(r *replica) (R, error) { return call(r.conn) })
	var answers []R
	var gaps []string
	for i, r := range f.Replicas {
		if errs[i] != nil {
			gaps = append(gaps, fmt.Sprintf("Replica %s did not answer: %v", r.Name, f.explain(errs[i])))
		} else {
			answers = append(answers, results[i])
		}
	}
	if len(answers) == 0 {
		return nil, f.explain(errs[0])
	}
	for _, gap := range gaps {
		f.addGap(gap)
	}
	return answers, nil
}

// addGap records a gap once, although a page may repeat a call.
func (f *fleet) addGap(gap string) {
	f.gapsMu.Lock()
	defer f.gapsMu.Unlock()
	f.Gaps = collect.AppendNew(f.Gaps, gap)
}
