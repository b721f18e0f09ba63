package portforward

import (
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"sync"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/trust"
)

// echo is an admin service that reports its caller as the trust domain.
type echo struct {
	chanceryv1.UnimplementedAdminServer
	adminv1.UnimplementedOperatorServer
}

func (echo) Register(r grpc.ServiceRegistrar) { adminv1.RegisterOperatorServer(r, echo{}) }

func (echo) DescribeServer(context.Context, *adminv1.DescribeServerRequest) (*adminv1.ServerDescription, error) {
	return &adminv1.ServerDescription{Release: "devel"}, nil
}

func (echo) GetStatus(ctx context.Context, _ *chanceryv1.GetStatusRequest) (*chanceryv1.GetStatusResponse, error) {
	caller, _ := access.CallerOf(ctx)
	return &chanceryv1.GetStatusResponse{TrustDomain: caller.Name}, nil
}

func (echo) ForgetReplica(context.Context, *chanceryv1.ForgetReplicaRequest) (*chanceryv1.ForgetReplicaResponse, error) {
	return &chanceryv1.ForgetReplicaResponse{}, nil
}

// serve restarts a pod's server with a certificate, or stops it if that is nil.
func (f *fixture) serve(pod string, certificate *tls.Certificate) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if stop := f.stop[pod]; stop != nil {
		stop()
	}
	delete(f.servers, pod)
	if certificate == nil {
		return
	}
	l := must(remote.Listen(&remote.Settings{Listen: "127.0.0.1:0"}, nil))
	own := &trust.Identity{Chain: []*x509.Certificate{certificate.Leaf}, Key: certificate.PrivateKey.(crypto.Signer)}
	ctx, cancel := context.WithCancel(f.t.Context())
	done := make(chan error)
	go func() { done <- l.Serve(ctx, echo{}, f.guard, func(trust.Domain) *trust.Identity { return own }) }()
	f.servers[pod], f.stop[pod] = l.Addr().String(), sync.OnceFunc(func() { cancel(); <-done })
	f.t.Cleanup(f.stop[pod])
}
