package status

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
)

// callTimeout bounds a call to a server.
const callTimeout = 10 * time.Second

// largeResponse admits the lists of a large fleet.
var largeResponse = grpc.MaxCallRecvMsgSize(64 << 20)

// Errors returned by Survey.
var (
	// ErrDown means that nothing is listening on the socket.
	ErrDown = client.ErrDown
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

func fetchState(ctx context.Context, address string, conn *client.Conn) (*health.State, error) {
	var resp *chanceryv1.GetStatusResponse
	r, err := client.Identify(ctx, conn)
	if err == nil {
		if r.GetScoped() { // so that a team's status causes no refusal in the audit log
			return nil, ErrScoped
		}
		resp, err = chanceryv1.NewAdminClient(conn).GetStatus(ctx, new(chanceryv1.GetStatusRequest))
	}
	switch {
	case status.Code(err) == codes.DeadlineExceeded:
		err = fmt.Errorf("%w within %s", ErrSilent, callTimeout)
	case err != nil && client.IsRemote(address), status.Code(err) == codes.Unimplemented:
		return nil, client.Explain(address, err)
	}
	if err != nil {
		return nil, queryError(address, err)
	}
	s, err := StateOf(resp)
	if err == nil {
		s.JWT, err = FetchJWT(ctx, conn.ClientConn)
	}
	if err == nil {
		s.SPIRE, err = FetchSPIRE(ctx, conn.ClientConn)
	}
	return s, err
}

// FindingOf converts an error from Survey to a finding, if it describes the server's health.
func FindingOf(err error, socket string) (health.Finding, bool) {
	switch {
	case errors.Is(err, ErrDown):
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
