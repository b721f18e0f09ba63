package status

import (
	"context"
	"errors"
	"fmt"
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
	s := Surveyor{Timeout: callTimeout, Examine: examine}
	all, err := s.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	defer all.Close()
	injection := make(chan error, 1)
	go func() { injection <- portforward.ProbeInjection(ctx, address) }()
	r, err := s.Ask(ctx, all)
	if err == nil {
		r.AddInjection(<-injection)
	}
	return r, err
}

// Surveyor has the steps of Survey, for a caller that keeps its connections.
type Surveyor struct {
	Timeout time.Duration // of the connections, and of each round of calls
	Examine Examiner      // optional
}

// Dial connects to the replicas. FindingOf understands its error.
func (s Surveyor) Dial(ctx context.Context, address string) (*client.Replicas, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	if !client.IsRemote(address) {
		if err := client.Probe(ctx, address); err != nil {
			return nil, queryError(address, err)
		}
	}
	all, err := client.DialReplicas(ctx, address)
	if status.Code(err) == codes.DeadlineExceeded {
		return nil, s.explain(address, err)
	}
	return all, err
}

// Ask asks the replicas that were reached, and joins their answers. It fails if none answers.
func (s Surveyor) Ask(ctx context.Context, all *client.Replicas) (*Report, error) {
	replies, errs := client.Each(all.Reached, func(r *client.Replica) (*Answer, error) {
		return s.askOne(ctx, all.Address, r)
	})
	var answers []*Answer
	var failures []error
	if all.Failure != nil {
		failures = append(failures, all.Failure)
	}
	for i, a := range replies {
		if errs[i] != nil {
			failures = append(failures, fmt.Errorf("%s: %w", all.Reached[i].Conn.Name, errs[i]))
		} else {
			answers = append(answers, a)
		}
	}
	if len(answers) == 0 {
		return nil, errs[0]
	}
	return Assess(answers, failures).Report(answers), nil
}

// askOne collects one replica's answer. If only the survey of its agents, clusters, workloads or Secrets fails, that
// error is part of the answer.
func (s Surveyor) askOne(ctx context.Context, address string, r *client.Replica) (*Answer, error) {
	if r.GetScoped() {
		return nil, ErrScoped // so that a team's status causes no refusal in the audit log
	}
	limited, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	a, err := fetchAnswer(limited, r)
	if err != nil {
		return nil, s.explain(address, err)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { a.Workloads = fetchWorkloads(ctx, r.Conn, s.Timeout) })
	wg.Go(func() { a.FetchClusters(limited, r.Conn) })
	wg.Go(func() { a.fetchSecrets(limited, r) })
	a.Agents, a.AgentsErr = FetchAgents(limited, r.Conn, new(adminv1.SurveyAgentsRequest), largeResponse)
	if s.Examine != nil {
		a.Findings, err = s.Examine(ctx, r.Conn, a.State)
	}
	return a, err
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

// silentError is an ErrSilent with the time that the server had.
type silentError struct{ timeout time.Duration }

func (e silentError) Error() string { return fmt.Sprintf("%v within %s", ErrSilent, e.timeout) }

func (e silentError) Unwrap() error { return ErrSilent }

func queryError(address string, err error) error {
	return fmt.Errorf("querying the server %s: %w", client.Describe(address), err)
}

// fetchAnswer returns a replica's state, with its findings and JWT keys.
func fetchAnswer(ctx context.Context, r *client.Replica) (*Answer, error) {
	resp, err := chanceryv1.NewAdminClient(r.Conn).GetStatus(ctx, new(chanceryv1.GetStatusRequest))
	if err != nil {
		return nil, err
	}
	s, err := StateOf(resp)
	if err != nil {
		return nil, err
	}
	keys, err := adminv1.NewJWTKeysClient(r.Conn).ListJWTKeys(ctx, new(adminv1.ListJWTKeysRequest))
	if err != nil {
		return nil, fmt.Errorf("querying the server's JWT keys: %w", err)
	}
	followed, err := adminv1.NewSPIREClient(r.Conn).GetFollowed(ctx, new(adminv1.GetFollowedRequest))
	if err != nil {
		return nil, fmt.Errorf("querying the server about SPIRE's bundle: %w", err)
	}
	AddKeys(s, keys, followed)
	return &Answer{Replica: r, State: s, JWTKeys: keys, Findings: health.Judge(s)}, nil
}

// explain makes the error of a call readable.
func (s Surveyor) explain(address string, err error) error {
	switch code := status.Code(err); {
	case code == codes.DeadlineExceeded:
		return queryError(address, silentError{s.Timeout})
	case client.IsRemote(address) || code == codes.Unimplemented:
		return client.Explain(address, err)
	}
	return queryError(address, err)
}

// FindingOf converts an error from Survey to a finding, if it describes the server's health.
func FindingOf(err error, socket string) (health.Finding, bool) {
	switch silent, isSilent := errors.AsType[silentError](err); {
	case errors.Is(err, client.ErrDown):
		return health.Found("server.down", health.Critical, "server", "is not listening on %s%s",
			socket, client.SocketHint(socket)), true
	case errors.Is(err, client.ErrUnreachable):
		return health.Found("server.down", health.Critical, "server", "is unreachable: %v", err), true
	case isSilent:
		return health.Found("server.silent", health.Critical, "server", "did not respond on %s within %s",
			socket, silent.timeout), true
	}
	return health.Finding{}, false
}
