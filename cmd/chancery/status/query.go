package status

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/internal/adminsocket"
	"github.com/chancery-project/chancery/internal/adminstatus"
)

// askTimeout bounds a call to a server.
const askTimeout = 10 * time.Second

// Errors returned by Ask.
var (
	// ErrDown means that nothing is listening on the socket.
	ErrDown = adminsocket.ErrDown
	// ErrSilent means that the server is listening but did not respond in time.
	ErrSilent = errors.New("the server did not respond")
)

// Ask queries the health of a running server over its admin socket.
func Ask(ctx context.Context, socket string) (*checkup.State, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if err := adminsocket.Probe(ctx, socket); err != nil {
		return nil, fmt.Errorf("querying the server on admin socket %s: %w", socket, err)
	}
	conn, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, fmt.Errorf("querying the server on admin socket %s: %w", socket, err)
	}
	defer conn.Close()
	resp, err := chanceryv1.NewAdminClient(conn).GetStatus(ctx, new(chanceryv1.GetStatusRequest))
	switch {
	case status.Code(err) == codes.DeadlineExceeded:
		err = fmt.Errorf("%w within %s", ErrSilent, askTimeout)
	case status.Code(err) == codes.Unimplemented:
		err = errors.New("the server is too old to report its status; restart it with this version")
	}
	if err != nil {
		return nil, fmt.Errorf("querying the server on admin socket %s: %w", socket, err)
	}
	s, err := adminstatus.StateOf(resp)
	if err == nil {
		s.JWT, err = adminstatus.AskJWT(ctx, conn)
	}
	return s, err
}

// ReplicaOf converts a replica in a server's response.
func ReplicaOf(r *chanceryv1.Replica) checkup.Replica { return adminstatus.ReplicaOf(r) }
