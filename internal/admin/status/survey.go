package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/checkup"
	adminclient "github.com/chancery-project/chancery/internal/admin/client"
	"github.com/chancery-project/chancery/internal/api/fleetv1"
)

// Examiner returns the findings of one replica, whose state is known. It is called concurrently.
type Examiner func(context.Context, *adminclient.Conn, *checkup.State) ([]checkup.Finding, error)

// Survey asks every replica that an admin address reaches, and reports on the whole installation. It fails if none
// answers. examine may be nil, and then checkup.Judge is used.
func Survey(ctx context.Context, address string, examine Examiner) (*Report, error) {
	conns, failures := dialAll(ctx, address)
	type reply struct {
		answer    Answer
		findings  []checkup.Finding
		workloads *WorkloadsAnswer
		err       error
	}
	replies := make([]reply, len(conns))
	var wg sync.WaitGroup
	for i, conn := range conns {
		defer conn.Close()
		wg.Go(func() {
			r := &replies[i]
			a := &replies[i].answer
			limited, cancel := context.WithTimeout(ctx, askTimeout)
			defer cancel()
			a.State, r.err = askState(limited, address, conn)
			if r.err != nil {
				return
			}
			wg.Go(func() { r.workloads = AskWorkloads(ctx, conn) })
			a.Agents, a.AgentsErr = AskAgents(limited, conn, new(fleetv1.SurveyAgentsRequest), largeResponse)
			hierarchy, err := askHierarchy(limited, conn)
			a.Clusters = hierarchy.GetClusters()
			a.Parent = hierarchy.GetParent()
			a.ClustersErr = err
			if examine == nil {
				r.findings = checkup.Judge(a.State)
			} else {
				r.findings, r.err = examine(ctx, conn, a.State)
			}
		})
	}
	wg.Wait()
	var answers []*Answer
	var names []string
	var findings [][]checkup.Finding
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
	if len(failures) == 0 {
		in.Findings = append(in.Findings, silentReplicas(answers[0].State, names, findings[0])...)
	}
	in.AssessClusters(answers)
	in.AssessWorkloads(workloads)
	r := NewReport(append(in.Findings, MergeFindings(names, findings)...))
	r.CA = answers[0].State
	r.Installation = in
	r.AddUnknown(in.Unknown...)
	return r, nil
}

// missedHeartbeat is the age of a status record that a running replica would have replaced, and another would have read.
const missedHeartbeat = board.Beat + 15*time.Second

// silentReplicas reports those that have not answered through another replica, and have missed a heartbeat. With a
// current heartbeat, the cause may be only a firewall between the servers.
func silentReplicas(s *checkup.State, answered []string, known []checkup.Finding) (all []checkup.Finding) {
	for _, r := range s.Store.Replicas {
		subject := "replica " + r.Name
		gone := func(f checkup.Finding) bool { return f.ID == "replica.gone" && f.Subject == subject }
		silent := r.DeclaredDead == nil && r.Seen != nil && s.Time.Sub(*r.Seen) > missedHeartbeat
		if silent && !slices.Contains(answered, r.Name) && !slices.ContainsFunc(known, gone) {
			all = append(all, checkup.Found("replica.unreachable", checkup.Warning, subject,
				"did not answer, and has missed its heartbeat"))
		}
	}
	return all
}

// dialAll connects to the servers of an address, and returns the distinct errors of the others.
func dialAll(ctx context.Context, address string) (conns []*adminclient.Conn, failures []error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if err := probe(ctx, address); err != nil {
		return nil, []error{err}
	}
	conns, err := adminclient.DialAll(ctx, address)
	joined, ok := err.(interface{ Unwrap() []error })
	if err == nil {
		return conns, nil
	} else if !ok || len(conns) > 0 {
		return conns, []error{err}
	}
	seen := map[string]bool{} // a fault of the client's credentials is the same for every server
	for _, err := range joined.Unwrap() {
		cause := cmp.Or(errors.Unwrap(err), err).Error()
		if !seen[cause] || errors.Is(err, adminclient.ErrUnreachable) {
			seen[cause] = true
			failures = append(failures, err)
		}
	}
	return conns, failures
}
