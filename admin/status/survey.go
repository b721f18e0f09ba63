package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/portforward"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
)

// Examiner returns the findings of one replica, whose state is known. It is called concurrently.
type Examiner func(context.Context, *client.Conn, *health.State) ([]health.Finding, error)

// Survey asks every replica that an admin address reaches, and reports on the whole installation. It fails if none
// answers. examine may be nil, and then health.Judge is used.
func Survey(ctx context.Context, address string, examine Examiner) (*Report, error) {
	conns, failures := dialAll(ctx, address)
	type reply struct {
		answer    Answer
		findings  []health.Finding
		workloads *WorkloadsAnswer
		err       error
	}
	replies := make([]reply, len(conns))
	var wg sync.WaitGroup
	var injection error
	if len(conns) > 0 {
		wg.Go(func() { injection = portforward.ProbeInjection(ctx, address) })
	}
	for i, conn := range conns {
		defer conn.Close()
		wg.Go(func() {
			r := &replies[i]
			a := &replies[i].answer
			limited, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			a.State, r.err = fetchState(limited, address, conn)
			if r.err != nil {
				return
			}
			wg.Go(func() { r.workloads = FetchWorkloads(ctx, conn) })
			a.Agents, a.AgentsErr = FetchAgents(limited, conn, new(adminv1.SurveyAgentsRequest), largeResponse)
			hierarchy, err := fetchHierarchy(limited, conn)
			a.Clusters = hierarchy.GetClusters()
			a.Parent = hierarchy.GetParent()
			a.ClustersErr = err
			if examine == nil {
				r.findings = health.Judge(a.State)
			} else {
				r.findings, r.err = examine(ctx, conn, a.State)
			}
		})
	}
	wg.Wait()
	var answers []*Answer
	var names []string
	var findings [][]health.Finding
	var workloads []*WorkloadsAnswer
	var refusal error
	for i := range replies {
		if r := &replies[i]; r.err != nil {
			refusal = cmp.Or(refusal, r.err)
			failures = append(failures, fmt.Errorf("%s: %w", conns[i].Name, r.err))
		} else if name := r.answer.Name(); !slices.Contains(names, name) { // two addresses may reach one replica
			answers = append(answers, &r.answer)
			names = append(names, name)
			r.workloads.Replica = name
			workloads = append(workloads, r.workloads)
			findings = append(findings, r.workloads.WithoutCovered(r.findings))
		}
	}
	if len(answers) == 0 {
		return nil, cmp.Or(refusal, errors.Join(failures...))
	}
	in := Assess(answers, failures)
	in.AssessClusters(answers)
	in.AssessWorkloads(workloads)
	r := NewReport(append(in.Findings, MergeFindings(names, findings)...))
	r.CA = answers[0].State
	r.Installation = in
	r.addInjection(injection)
	r.AddUnknown(in.Unknown...)
	return r, nil
}

// dialAll connects to the servers of an address, and returns the distinct errors of the others.
func dialAll(ctx context.Context, address string) (conns []*client.Conn, failures []error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := probe(ctx, address); err != nil {
		return nil, []error{err}
	}
	conns, err := client.DialAll(ctx, address)
	joined, ok := err.(interface{ Unwrap() []error })
	if err == nil {
		return conns, nil
	} else if !ok || len(conns) > 0 {
		return conns, []error{err}
	}
	seen := map[string]bool{} // a fault of the client's credentials is the same for every server
	for _, err := range joined.Unwrap() {
		cause := cmp.Or(errors.Unwrap(err), err).Error()
		if !seen[cause] || errors.Is(err, client.ErrUnreachable) {
			seen[cause] = true
			failures = append(failures, err)
		}
	}
	return conns, failures
}
