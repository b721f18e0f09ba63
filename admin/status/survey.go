package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/portforward"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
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

// ask collects one replica's answer. If only the survey of its agents, clusters or workloads fails, that error is part
// of the answer.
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

// dialAll connects to the servers of an address, and returns the errors of those that fail. If all fail, errors with
// the same cause are listed once, except that each unreachable server is named.
func dialAll(ctx context.Context, address string) (conns []*client.Conn, failures []error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if !client.IsRemote(address) {
		if err := client.Probe(ctx, address); err != nil {
			return nil, []error{queryError(address, err)}
		}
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

// callTimeout bounds a call to a server.
const callTimeout = 10 * time.Second

// largeResponse admits the lists of a large fleet.
var largeResponse = grpc.MaxCallRecvMsgSize(64 << 20)

// Errors returned by Survey.
var (
	// ErrSilent means that the server is listening but did not respond in time.
	ErrSilent = errors.New("the server did not respond")
	// ErrScoped means that the caller may read only its scopes.
	ErrScoped = errors.New("you manage only a scope, and this needs the role viewer")
)

func queryError(address string, err error) error {
	return fmt.Errorf("querying the server %s: %w", client.Describe(address), err)
}

// FetchAnswer returns a replica's state and findings, and its JWT keys.
func FetchAnswer(ctx context.Context, conn *client.Conn) (*Answer, *adminv1.JWTKeyList, error) {
	if r, err := client.Identify(ctx, conn); err != nil || r.GetScoped() {
		return nil, nil, cmp.Or(err, ErrScoped) // so that a team's status causes no refusal in the audit log
	}
	resp, err := chanceryv1.NewAdminClient(conn).GetStatus(ctx, new(chanceryv1.GetStatusRequest))
	if err != nil {
		return nil, nil, err
	}
	s, err := StateOf(resp)
	if err != nil {
		return nil, nil, err
	}
	keys, err := adminv1.NewJWTKeysClient(conn).ListJWTKeys(ctx, new(adminv1.ListJWTKeysRequest))
	if err != nil {
		return nil, nil, fmt.Errorf("querying the server's JWT keys: %w", err)
	}
	followed, err := adminv1.NewSPIREClient(conn).GetFollowed(ctx, new(adminv1.GetFollowedRequest))
	if err != nil {
		return nil, nil, fmt.Errorf("querying the server about SPIRE's bundle: %w", err)
	}
	AddKeys(s, keys, followed)
	return &Answer{State: s, Findings: health.Judge(s)}, keys, nil
}

// explain makes an error of FetchAnswer readable.
func explain(address string, err error) error {
	switch code := status.Code(err); {
	case errors.Is(err, ErrScoped):
		return err
	case code == codes.DeadlineExceeded:
		return queryError(address, fmt.Errorf("%w within %s", ErrSilent, callTimeout))
	case client.IsRemote(address) || code == codes.Unimplemented:
		return client.Explain(address, err)
	}
	return queryError(address, err)
}

// FindingOf converts an error from Survey to a finding, if it describes the server's health.
func FindingOf(err error, socket string) (health.Finding, bool) {
	switch {
	case errors.Is(err, client.ErrDown):
		return health.Found("server.down", health.Critical, "server", "is not listening on %s%s",
			socket, client.SocketHint(socket)), true
	case errors.Is(err, client.ErrUnreachable):
		return health.Found("server.down", health.Critical, "server", "is unreachable: %v", err), true
	case errors.Is(err, ErrSilent):
		return health.Found("server.silent", health.Critical, "server", "did not respond on %s within %s",
			socket, callTimeout), true
	}
	return health.Finding{}, false
}
