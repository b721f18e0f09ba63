package main

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/test/bench/internal/inventory"
)

// fleet is the Sync streams of machines, each on its own connection.
type fleet struct {
	conns  []*grpc.ClientConn
	lists  atomic.Int64 // of registrations, received by all streams
	failed atomic.Pointer[error]
}

// connect returns once each agent has its registrations.
func connect(ctx context.Context, dir, address string, key ed25519.PrivateKey) (*fleet, error) {
	f := new(fleet)
	roots := x509.NewCertPool()
	pem, err := os.ReadFile(filepath.Join(dir, "roots.pem"))
	roots.AppendCertsFromPEM(pem)
	creds := credentials.NewTLS(&tls.Config{RootCAs: roots, ServerName: "localhost"})
	for i := 0; i < *agents && err == nil; i++ {
		var conn *grpc.ClientConn
		if conn, err = grpc.NewClient(address, grpc.WithTransportCredentials(creds)); err == nil {
			f.conns = append(f.conns, conn)
			err = f.open(ctx, conn, inventory.MachineName(i), key)
		}
	}
	return f, err
}

func (f *fleet) open(ctx context.Context, conn *grpc.ClientConn, name string, key ed25519.PrivateKey) error {
	token, err := join.SignToken(key, join.Claims{Name: name, UID: "connected"}, time.Now())
	if err != nil {
		return err
	}
	ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token, "clusterid", csr.MachineCluster)
	stream, err := chanceryv1.NewIssuanceClient(conn).Sync(ctx)
	if err != nil {
		return err
	}
	state := &chanceryv1.SyncRequest{Release: "devel", Machine: true}
	nextList := func() error {
		for {
			u, err := stream.Recv()
			if err == nil && u.GetVersion() > state.Acknowledged {
				state.Acknowledged = u.GetVersion()
				err = stream.Send(state)
			}
			if err != nil {
				return fmt.Errorf("the stream of %s: %w", name, err)
			}
			if len(u.GetRegistrations().GetRegistrations()) > 0 {
				f.lists.Add(1)
				return nil
			}
		}
	}
	if err := stream.Send(state); err != nil {
		return err
	}
	if err := nextList(); err != nil {
		return err
	}
	go func() {
		var err error
		for err == nil {
			err = nextList()
		}
		f.failed.CompareAndSwap(nil, &err)
	}()
	return nil
}

func (f *fleet) err() error {
	if err := f.failed.Load(); err != nil {
		return *err
	}
	return nil
}

func (f *fleet) close() {
	for _, conn := range f.conns {
		conn.Close()
	}
}
