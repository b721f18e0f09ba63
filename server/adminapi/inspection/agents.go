package inspection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/sync/hub"
)

const (
	queryTimeout = 3 * time.Second
	maxAgents    = 8 // of one workload
)

// agentsOf returns up to maxAgents connected agents that serve the subject, or ask to. Those that are unlisted come
// last.
func (s *Service) agentsOf(w *subject) []hub.Agent {
	var found []hub.Agent
	for a := range s.config.Agents.Scan() {
		if w.isServedBy(a) {
			found = append(found, a.Clone())
		}
	}
	rank := func(a hub.Agent) int {
		if w.unlisted(a) {
			return 1
		}
		return 0
	}
	slices.SortFunc(found, func(a, b hub.Agent) int {
		return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Remote, b.Remote))
	})
	return found[:min(len(found), maxAgents)]
}

// isServedBy reports whether an agent is the subject's sidecar, or runs on the subject's node or machine as its agent.
func (w *subject) isServedBy(a hub.Agent) bool {
	switch {
	case a.Origin.Cluster != w.cluster:
		return false
	case w.isMachine() || a.NodeMode:
		return w.node != "" && a.Origin.Node == w.node
	}
	return w.is(a.Pod, a.Origin.PodName)
}

// unlisted reports whether an agent asks for the pods of the subject's node, although its service account is not listed
// as a node agent.
func (w *subject) unlisted(a hub.Agent) bool {
	return a.NodeMode && !w.isMachine() && !w.isNodeAgent(a.ID)
}

// inspectAgents queries the agents concurrently.
func (s *Service) inspectAgents(ctx context.Context, w *subject, found []hub.Agent) []*adminv1.InspectedAgent {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	all := make([]*adminv1.InspectedAgent, len(found))
	var wg sync.WaitGroup
	for i, a := range found {
		wg.Go(func() { all[i] = s.inspectAgent(ctx, w, a) })
	}
	wg.Wait()
	return all
}

// inspectAgent describes one agent, with its own report on the subject. If it gives none, the SVIDs that it last
// reported over Sync take its place. An unlisted agent is not queried.
func (s *Service) inspectAgent(ctx context.Context, w *subject, a hub.Agent) *adminv1.InspectedAgent {
	out := &adminv1.InspectedAgent{
		Kind: kindSidecar, SpiffeId: a.ID, Pod: a.Origin.PodName, Remote: a.Remote, Unlisted: w.unlisted(a),
		Revoked: s.config.Revocations.Revoked().Identity(a.ID), UpdatePending: a.Pending, UpdateRejected: a.Rejected,
		Release: a.Release,
	}
	for _, c := range a.Claims(s.config.Clusters[a.Origin.Cluster].RenewalAge()) {
		out.Claims = append(out.Claims, &adminv1.InspectedClaim{Id: c.ID, Text: c.Text, Hurts: c.Hurts})
	}
	if w.isMachine() {
		out.Kind = kindMachine
	} else if a.NodeMode {
		out.Kind = kindNode
	}
	if out.Unlisted {
		return out
	}
	if s.config.Policies != nil {
		out.PolicyGeneration, out.PolicyError = s.config.Policies(a, w.namespace, w.name)
	}
	var err error
	out.Report, err = query(ctx, a, w.uid)
	if err == nil {
		for _, id := range slices.Concat(out.Report.GetIdentities(), out.Report.GetRegistered()) {
			if id.GetSvid() != nil {
				s.withRevocation(id.GetSvid())
			}
		}
		return out
	}
	out.NoReport = err.Error()
	for _, x := range a.Served {
		if out.Kind != kindNode || string(x.GetPodHash()) == w.hash {
			out.Served = append(out.Served, s.withRevocation(&adminv1.InspectedCertificate{
				SpiffeId: x.GetSpiffeId(), Serial: x.GetSerial(), Issuer: x.GetIssuer(), NotAfter: x.GetNotAfter(),
			}))
		}
	}
	return out
}

// query asks an agent for its report on a workload. podUID selects the pod of a node agent.
func query(ctx context.Context, a hub.Agent, podUID string) (*adminv1.AgentReport, error) {
	data, err := a.Query(ctx, podUID)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return nil, fmt.Errorf("it did not answer within %s", queryTimeout)
	case err != nil:
		return nil, err
	case len(data) == 0:
		return nil, errors.New("it could not make a report")
	}
	report := new(adminv1.AgentReport)
	if err := proto.Unmarshal(data, report); err != nil {
		return nil, fmt.Errorf("its report is malformed: %w", err)
	}
	return report, nil
}
