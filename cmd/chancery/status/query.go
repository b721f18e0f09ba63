package status

import (
	"context"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/checkup"
	adminstatus "github.com/chancery-project/chancery/internal/admin/status"
)

// Errors returned by Ask.
var (
	// ErrDown means that nothing is listening on the socket.
	ErrDown = adminstatus.ErrDown
	// ErrSilent means that the server is listening but did not respond in time.
	ErrSilent = adminstatus.ErrSilent
)

// Ask queries the health of one running server at an admin address.
func Ask(ctx context.Context, address string) (*checkup.State, error) {
	return adminstatus.Ask(ctx, address)
}

// FindingOf converts an error from Ask to a finding, if it describes the server's health.
func FindingOf(err error, socket string) (checkup.Finding, bool) {
	return adminstatus.FindingOf(err, socket)
}

// ReplicaOf converts a replica in a server's response.
func ReplicaOf(r *chanceryv1.Replica) checkup.Replica { return adminstatus.ReplicaOf(r) }
