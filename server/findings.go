package server

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/server/adminapi/agenthealth"
	"github.com/chancery-project/chancery/server/adminapi/remote"
)

// peerTimeout is how long another replica may take to report its workloads.
const peerTimeout = 5 * time.Second

// findingsCheck collects what `chancery doctor` would report about this replica and its agents, for the metrics. It is
// no admin's call, so it is not audited.
type findingsCheck struct {
	examiner    *examiner
	authority   *authority.Manager
	relay       *remote.Relay
	agentHealth *agenthealth.Service
	// A replica cannot tell a missing node agent from one that another replica serves. The alerting rules add these up.
	nodes, connectedNodes prometheus.Gauge
	workloadCounts        *prometheus.GaugeVec
}

// export registers the metrics that the check fills, and returns the gauge that runs it periodically.
func (c findingsCheck) export(metrics prometheus.Registerer, logger *slog.Logger) *health.Gauge {
	c.nodes = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "chancery_server_nodes",
		Help: "Nodes with pods that need a node agent, except new nodes whose agent may still be starting.",
	})
	c.connectedNodes = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "chancery_server_nodes_connected", Help: "Nodes with pods whose agent is connected to this server.",
	})
	c.workloadCounts = prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "chancery_server_workloads",
		Help: "Running workloads of all replicas, by the state of their SVIDs: current, overdue, invalid, unknown " +
			"or unobserved. Every replica has the same counts.",
	}, []string{"state"})
	gauge := health.NewGauge(c.check, logger)
	metrics.MustRegister(gauge, c.nodes, c.connectedNodes, c.workloadCounts)
	return gauge
}

// check returns the findings about this server, its agents and the workloads of all replicas. It also updates the
// gauges of nodes and workloads.
func (c findingsCheck) check(ctx context.Context) ([]health.Finding, error) {
	e, err := c.examiner.examination()
	if err != nil {
		return nil, err
	}
	e.Routine = true
	var own []health.Finding
	if doctor := e.Settings.Doctor; doctor != nil {
		own = doctor(ctx, e).Findings
	} else { // the server is embedded in another program
		own = health.Judge(e.State)
	}
	agents, err := c.surveyAgents(ctx)
	if err != nil {
		return nil, err
	}
	answers := c.surveyWorkloads(ctx)
	workloads := status.CheckWorkloads(answers, true)
	for state, n := range map[string]int{
		"current": workloads.Current, "overdue": workloads.Overdue, "invalid": workloads.Invalid,
		"unknown": workloads.Workloads.Unknown, "unobserved": workloads.Unobserved,
	} {
		c.workloadCounts.WithLabelValues(state).Set(float64(n))
	}
	installation := status.Assess([]*status.Answer{{State: e.State, Agents: agents}}, nil)
	failed := func(a *status.WorkloadsAnswer) bool { return a.Err != nil }
	if !slices.ContainsFunc(answers, failed) { // Assess saw only this replica, but all have answered
		installation.Findings = slices.DeleteFunc(installation.Findings,
			func(f health.Finding) bool { return f.ID == "replica.unreachable" })
	}
	return slices.Concat(answers[0].WithoutCovered(own), installation.Findings, workloads.Findings), nil
}

// surveyWorkloads returns this replica's survey, and then those of the other live ones.
func (c findingsCheck) surveyWorkloads(ctx context.Context) []*status.WorkloadsAnswer {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	own := new(status.WorkloadsAnswer)
	all := []*status.WorkloadsAnswer{own}
	var wg sync.WaitGroup
	for _, l := range c.authority.Document().Live() {
		if l.ID != c.authority.LogID() {
			a := &status.WorkloadsAnswer{Replica: l.Replica}
			all = append(all, a)
			wg.Go(func() { a.Survey, a.Err = c.relay.SurveyWorkloads(ctx, l.Replica) })
		}
	}
	own.Survey, own.Err = c.agentHealth.SurveyWorkloads(ctx, nil)
	wg.Wait()
	return all
}

// surveyAgents returns the agents that may have a problem, and those that show a node or a host to be connected.
func (c findingsCheck) surveyAgents(ctx context.Context) (*adminv1.SurveyAgentsResponse, error) {
	r, err := c.agentHealth.SurveyAgents(ctx, &adminv1.SurveyAgentsRequest{Summarize: true})
	if err != nil {
		return nil, err
	}
	has := func(fingerprints []uint64, name string) bool {
		_, found := slices.BinarySearch(fingerprints, paging.Fingerprint([]byte(name)))
		return found
	}
	var connected, absent float64
	for _, e := range r.GetExpected() {
		if has(r.GetSummary().GetKeys(), e.GetKey()) { // a summary expects no sidecar that is connected
			connected++
			r.Agents = append(r.Agents, &adminv1.SurveyedAgent{Key: e.GetKey()})
		} else if e.GetNode() && e.GetAbsentFor().AsDuration() >= health.Grace("node.no-agent") {
			absent++
		}
	}
	for _, x := range r.GetRejecting() {
		if has(r.GetSummary().GetHosts(), x.GetHost()) {
			r.Agents = append(r.Agents, &adminv1.SurveyedAgent{Key: "host " + x.GetHost(), Host: x.GetHost()})
		}
	}
	c.nodes.Set(connected + absent)
	c.connectedNodes.Set(connected)
	return r, nil
}
