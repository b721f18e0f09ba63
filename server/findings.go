package server

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/server/adminapi/agenthealth"
	"github.com/chancery-project/chancery/server/adminapi/remote"
)

// peerTimeout is how long another replica may take to answer.
const peerTimeout = 5 * time.Second

// findingsCheck collects what `chancery doctor` would report, for the metrics: the findings of this replica, and those
// about the agents and workloads of all replicas. It is no admin's call, so it is not audited.
type findingsCheck struct {
	examiner    *examiner
	authority   *authority.Manager
	relay       *remote.Relay
	agentHealth *agenthealth.Service
	// These count only this replica's agents. The alerting rules add them up.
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

// check surveys the replicas, and returns the findings. It also updates the other gauges.
func (c findingsCheck) check(ctx context.Context) ([]health.Finding, error) {
	own, err := c.ownAnswer(ctx)
	if err != nil {
		return nil, err
	}
	answers := append([]*status.Answer{own}, c.peerAnswers(ctx)...)
	report := status.Assess(answers, nil).Report(answers)
	workloads := report.Installation.Workloads
	for state, n := range map[string]int{
		"current": workloads.Current, "overdue": workloads.Overdue, "invalid": workloads.Invalid,
		"unknown": workloads.Unknown, "unobserved": workloads.Unobserved,
	} {
		c.workloadCounts.WithLabelValues(state).Set(float64(n))
	}
	c.countNodes(own.Agents)
	return report.Findings, nil
}

// ownAnswer returns this replica's part of the survey.
func (c findingsCheck) ownAnswer(ctx context.Context) (*status.Answer, error) {
	e, err := c.examiner.examination()
	if err != nil {
		return nil, err
	}
	e.Routine = true
	a := &status.Answer{State: e.State, Workloads: new(status.WorkloadsAnswer)}
	if doctor := e.Settings.Doctor; doctor != nil {
		a.Findings = doctor(ctx, e).Findings
	} else { // the server is embedded in another program
		a.Findings = health.Judge(e.State)
	}
	a.Workloads.Survey, a.Workloads.Err = c.agentHealth.SurveyWorkloads(ctx, nil)
	a.Agents, err = c.agentHealth.SurveyAgents(ctx, nil)
	return a, err
}

// peerAnswers returns the answers of those other live replicas that give one. The survey knows of the rest from their
// status records.
func (c findingsCheck) peerAnswers(ctx context.Context) (answers []*status.Answer) {
	var peers []string
	for _, l := range c.authority.Document().Live() {
		if l.ID != c.authority.LogID() {
			peers = append(peers, l.Replica)
		}
	}
	replies, errs := client.Parallel(ctx, peers, peerTimeout, c.peerAnswer)
	for i, a := range replies {
		if errs[i] == nil {
			answers = append(answers, a)
		}
	}
	return answers
}

// peerAnswer returns another replica's answer, without its own findings, which that replica exports itself.
func (c findingsCheck) peerAnswer(ctx context.Context, replica string) (*status.Answer, error) {
	r, err := c.relay.Survey(ctx, replica)
	if err != nil {
		return nil, err
	}
	a := &status.Answer{Agents: r.Agents, AgentsErr: r.AgentsErr, Workloads: &status.WorkloadsAnswer{Survey: r.Workloads}}
	a.State, err = status.StateOf(r.Status)
	return a, err
}

// countNodes sets the gauges of nodes from this replica's survey of agents.
func (c findingsCheck) countNodes(own *adminv1.SurveyAgentsResponse) {
	isConnected := collect.Set(own.GetAgents(), (*adminv1.SurveyedAgent).GetKey)
	var connected, absent float64
	for _, e := range own.GetExpected() {
		switch {
		case !e.GetNode():
		case isConnected[e.GetKey()]:
			connected++
		case e.GetAbsentFor().AsDuration() >= health.Grace("node.no-agent"):
			absent++
		}
	}
	c.nodes.Set(connected + absent)
	c.connectedNodes.Set(connected)
}
