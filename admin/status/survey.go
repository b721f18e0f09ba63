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
	injection := make(chan error, 1)
	if len(conns) > 0 {
		go func() { injection <- portforward.ProbeInjection(ctx, address) }()
	}
	replies, errs := client.Each(conns, func(conn *client.Conn) (*Answer, error) {
		return ask(ctx, address, conn, examine)
	})
	var answers []*Answer
	for i, a := range replies {
		defer conns[i].Close()
		if errs[i] != nil {
			failures = append(failures, fmt.Errorf("%s: %w", conns[i].Name, errs[i]))
		} else if !slices.ContainsFunc(answers, func(x *Answer) bool { return x.Name() == a.Name() }) {
			answers = append(answers, a) // two addresses may reach one replica
		}
	}
	if len(answers) == 0 {
		return nil, cmp.Or(cmp.Or(errs...), errors.Join(failures...))
	}
	r := Assess(answers, failures).Report(answers)
	r.addInjection(<-injection)
	return r, nil
}

func ask(ctx context.Context, address string, conn *client.Conn, examine Examiner) (*Answer, error) {
	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	a, _, err := FetchAnswer(limited, conn)
	if err != nil {
		return nil, explain(address, err)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { a.Workloads = FetchWorkloads(ctx, conn) })
	a.Agents, a.AgentsErr = FetchAgents(limited, conn, new(adminv1.SurveyAgentsRequest), largeResponse)
	a.FetchClusters(limited, conn)
	if examine != nil {
		a.Findings, err = examine(ctx, conn, a.State)
	}
	return a, err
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
