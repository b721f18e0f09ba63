package server

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/store"
)

// Target is the server of a command that also works while the server is stopped. Exactly one field is set.
type Target struct {
	Settings *Settings
	Address  string // of a running server
}

// LoadTarget selects the server at an admin address or, if that is empty, the one of a config file.
func LoadTarget(file, address string) (Target, error) {
	if address != "" {
		return Target{Address: address}, nil
	}
	s, err := Load(file)
	return Target{Settings: s}, err
}

// EitherWay reads or changes the state through the server if it is running, and directly otherwise. An address never
// falls back to a local store.
func (t Target) EitherWay(
	ctx context.Context, direct func() error, ask func(context.Context, chanceryv1.AdminClient) error,
) error {
	return t.eitherWay(ctx, adminTimeout, direct, ask)
}

func (t Target) eitherWay(ctx context.Context, timeout time.Duration,
	direct func() error, ask func(context.Context, chanceryv1.AdminClient) error,
) error {
	if t.Address != "" {
		return client.With(ctx, t.Address, timeout, ask)
	}
	// The socket is probed first, because a shared store has no lock that would reveal a running server.
	socket := t.Settings.AdminSocket()
	err := client.Probe(ctx, socket)
	// A local store can be tried after any error, because its lock shows whether a server has it.
	if errors.Is(err, client.ErrDown) || (err != nil && !t.Settings.stateStore.Shared()) {
		if err := direct(); !errors.Is(err, store.ErrLocked) {
			return err
		}
	}
	return client.With(ctx, socket, timeout, ask)
}

// Operator calls f with a client for the server at the target's address.
func (t Target) Operator(ctx context.Context, f func(context.Context, adminv1.OperatorClient) error) error {
	return client.WithConn(ctx, t.Address, adminTimeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		return f(ctx, adminv1.NewOperatorClient(conn))
	})
}

// Issuing returns the configured trust domain, and whether a parent CA renews the issuer.
func (t Target) Issuing(ctx context.Context) (trustDomain string, hasParent bool, err error) {
	if t.Address == "" {
		return t.Settings.Domain().String(), t.Settings.HasParent(), nil
	}
	err = t.Operator(ctx, func(ctx context.Context, c adminv1.OperatorClient) error {
		d, err := client.DescribeServer(ctx, c)
		trustDomain = d.GetTrustDomain()
		hasParent = d.GetHasParent()
		return err
	})
	return trustDomain, hasParent, err
}
