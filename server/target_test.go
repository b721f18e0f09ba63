package server

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
)

// deadlineAdmin answers a request for an issuer with the time that its caller allows.
type deadlineAdmin struct {
	chanceryv1.UnimplementedAdminServer
	adminv1.UnimplementedOperatorServer
}

func (a deadlineAdmin) Register(g grpc.ServiceRegistrar) { adminv1.RegisterOperatorServer(g, a) }

func (deadlineAdmin) DescribeServer(
	context.Context, *adminv1.DescribeServerRequest,
) (*adminv1.ServerDescription, error) {
	return &adminv1.ServerDescription{Release: "devel"}, nil
}

func (deadlineAdmin) RequestIssuer(
	ctx context.Context, _ *chanceryv1.RequestIssuerRequest,
) (*chanceryv1.RequestIssuerResponse, error) {
	deadline, _ := ctx.Deadline()
	return &chanceryv1.RequestIssuerResponse{Request: []byte(time.Until(deadline).String())}, nil
}

func TestIssuerRequestOutwaitsACloudKMS(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	l, err := access.Listen(socket)
	if err != nil {
		t.Fatal(err)
	}
	go access.Serve(t.Context(), l, deadlineAdmin{})
	answer, err := RequestIssuer(t.Context(), Target{Address: socket}, "", false)
	if allowed, _ := time.ParseDuration(string(answer)); err != nil || allowed <= 6*time.Minute {
		t.Errorf("the call may take %s: %v", answer, err)
	}
}
