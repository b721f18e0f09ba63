package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
)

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

// probe checks that something listens on an admin socket. It accepts any remote address.
func probe(ctx context.Context, address string) error {
	if client.IsRemote(address) {
		return nil
	}
	if err := client.Probe(ctx, address); err != nil {
		return queryError(address, err)
	}
	return nil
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
