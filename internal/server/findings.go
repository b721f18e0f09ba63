package server

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/internal/admin/paging"
	"github.com/chancery-project/chancery/internal/admin/status"
	"github.com/chancery-project/chancery/internal/api/fleetv1"
	"github.com/chancery-project/chancery/internal/findings"
)

// agentStartTime is how long a new node may be without its agent.
const agentStartTime = 30 * time.Second

// findingsCheck collects what `chancery doctor` would report about this replica and its agents, for the metrics. It is
// no admin's call, so it is not audited.
type findingsCheck struct {
	*Server
	// A replica cannot tell a missing node agent from one that another replica serves. The alerting rules add these up.
	nodes, connectedNodes prometheus.Gauge
}

func (s *Server) exportFindings() {
	c := findingsCheck{
		Server: s,
		nodes: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "chancery_server_nodes",
			Help: "Nodes with pods that need a node agent, except new nodes whose agent may still be starting.",
		}),
		connectedNodes: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "chancery_server_nodes_connected", Help: "Nodes with pods whose agent is connected to this server.",
		}),
	}
	gauge := findings.NewGauge(c.check, s.logger)
	s.registry.MustRegister(gauge, c.nodes, c.connectedNodes)
	s.add(gauge)
}

func (c findingsCheck) check(ctx context.Context) ([]checkup.Finding, error) {
	e, err := c.examination()
	if err != nil {
		return nil, err
	}
	e.Routine = true
	state, err := status.StateOf(e.Status)
	if err != nil {
		return nil, err
	}
	state.JWT = status.JWTOf(e.JWT)
	state.SPIRE = status.SPIREOf(e.SPIRE)
	own, err := c.ownFindings(ctx, e, state)
	if err != nil {
		return nil, err
	}
	agents, err := c.surveyAgents(ctx)
	if err != nil {
		return nil, err
	}
	return append(own, status.Assess([]*status.Answer{{State: state, Agents: agents}}, nil).Findings...), nil
}

// ownFindings returns the findings of doctor or, in a server that is embedded in another program, those of status.
func (c findingsCheck) ownFindings(
	ctx context.Context, e Examination, state *checkup.State,
) ([]checkup.Finding, error) {
	if c.settings.doctor == nil {
		return checkup.Judge(state), nil
	}
	data, err := c.settings.doctor(ctx, e)
	if err != nil {
		return nil, err
	}
	var report struct{ Findings []checkup.Finding }
	err = json.Unmarshal(data, &report)
	return report.Findings, err
}

// surveyAgents returns the agents that may have a problem, and those that show a node or a host to be connected.
func (c findingsCheck) surveyAgents(ctx context.Context) (*fleetv1.SurveyAgentsResponse, error) {
	r, err := c.agentHealth.SurveyAgents(ctx, &fleetv1.SurveyAgentsRequest{Summarize: true})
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
			r.Agents = append(r.Agents, &fleetv1.SurveyedAgent{Key: e.GetKey()})
		} else if e.GetNode() && e.GetAbsentFor().AsDuration() >= agentStartTime {
			absent++
		}
	}
	for _, x := range r.GetRejecting() {
		if has(r.GetSummary().GetHosts(), x.GetHost()) {
			r.Agents = append(r.Agents, &fleetv1.SurveyedAgent{Key: "host " + x.GetHost(), Host: x.GetHost()})
		}
	}
	c.nodes.Set(connected + absent)
	c.connectedNodes.Set(connected)
	return r, nil
}
