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

// adminTimeout bounds a call to a running server: an import may wait 10 s for agents.
const adminTimeout = 30 * time.Second

// Target is the server of a command that also works while the server is stopped. Exactly one field is set.
type Target struct {
	Settings *Settings
	Address  string // of a running server
}

// LoadTarget selects the server at an admin address or, if that is empty, the one of a config file.
func LoadTarget(file, address string, extensions []Extension) (Target, error) {
	if address != "" {
		return Target{Address: address}, nil
	}
	s, err := Load(file, extensions)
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
	socket := t.Settings.Storage.AdminSocket()
	err := client.Probe(ctx, socket)
	// A local store can be tried after any error, because its lock shows whether a server has it.
	if errors.Is(err, client.ErrDown) || (err != nil && !t.Settings.Storage.store.Shared()) {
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
		return t.Settings.Storage.Domain().String(), t.Settings.Sources.HasParent(), nil
	}
	err = t.Operator(ctx, func(ctx context.Context, c adminv1.OperatorClient) error {
		d, err := client.DescribeServer(ctx, c)
		trustDomain = d.GetTrustDomain()
		hasParent = d.GetHasParent()
		return err
	})
	return trustDomain, hasParent, err
}

// ListedLogKeys returns the public keys of the issuance logs that the authority document lists.
func (t Target) ListedLogKeys(ctx context.Context) (keys []string, err error) {
	err = t.EitherWay(ctx, func() error {
		st, err := t.Settings.Storage.OpenState(ctx)
		if err != nil {
			return err
		}
		defer st.Store.Close()
		for _, l := range st.Document.Logs {
			keys = append(keys, l.Key)
		}
		return nil
	}, func(ctx context.Context, c chanceryv1.AdminClient) error {
		resp, err := c.GetStatus(ctx, &chanceryv1.GetStatusRequest{})
		for _, l := range resp.GetDocument().GetLogs() {
			keys = append(keys, l.GetKey())
		}
		return err
	})
	return keys, err
}
