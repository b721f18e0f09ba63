package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notice"
)

// maxResponse bounds a response; the list of SVIDs that agents serve is at most 48 MiB.
const maxResponse = 64 << 20

// Conn is a connection to one server.
type Conn struct {
	*grpc.ClientConn
	// Name tells the user which server this is: a socket path, HOST:PORT or a pod.
	Name string
	// OnClose releases what the connection depends on, such as a tunnel. It is optional.
	OnClose func()
	// Relayed is set if another replica passes the calls on. Only read-only calls then work.
	Relayed bool

	described atomic.Pointer[adminv1.ServerDescription] // cached by Identify; nil before its first success
}

// NewConn returns a connection to a gRPC target, with the options that every admin connection needs.
func NewConn(name, target string, options ...grpc.DialOption) (*Conn, error) {
	options = append(slices.Clip(options), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponse)),
		grpc.WithChainUnaryInterceptor(passNotices))
	conn, err := grpc.NewClient(target, options...)
	if err != nil {
		return nil, err
	}
	return &Conn{ClientConn: conn, Name: name}, nil
}

// passNotices gives the user the notices that a server returns with a call.
func passNotices(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	var trailer metadata.MD
	err := invoke(ctx, method, request, reply, conn, append(slices.Clip(options), grpc.Trailer(&trailer))...)
	for _, text := range trailer.Get(notice.Trailer) {
		notice.Send(ctx, text)
	}
	return err
}

// Close closes the connection.
func (c *Conn) Close() error {
	err := c.ClientConn.Close()
	if c.OnClose != nil {
		c.OnClose()
	}
	return err
}

// Target is one server that an address reaches.
type Target struct {
	Name string
	// Dial connects to the server, and fails if it is unreachable. The connection must outlive ctx.
	Dial func(ctx context.Context) (*Conn, error)
}

// Resolver returns the servers that an address reaches, in the order of preference. It gets the whole address.
type Resolver func(ctx context.Context, address string) ([]Target, error)

var resolvers = map[string]Resolver{}

// Register adds the addresses that start with scheme + "://". Call it only during initialization.
func Register(scheme string, r Resolver) { resolvers[scheme] = r }

// IsRemote reports whether an address has a scheme, and so is not the path of a socket.
func IsRemote(address string) bool {
	scheme, _, ok := strings.Cut(address, "://")
	return ok && !strings.Contains(scheme, "/")
}

func resolve(ctx context.Context, address string) ([]Target, error) {
	if !IsRemote(address) {
		return []Target{socketTarget(address)}, nil
	}
	scheme, _, _ := strings.Cut(address, "://")
	resolver, ok := resolvers[scheme]
	if !ok {
		return nil, fmt.Errorf("admin address %q has an unknown scheme; use the path of a socket, or %s://", address,
			strings.Join(slices.Sorted(maps.Keys(resolvers)), ":// or "))
	}
	targets, err := resolver(ctx, address)
	if err == nil && len(targets) == 0 {
		err = fmt.Errorf("admin address %q reaches no server", address)
	}
	return targets, err
}

// Dial connects to the first reachable server of an address. Its errors are ready for the user. A command must call
// Identify before it uses the connection.
func Dial(ctx context.Context, address string) (*Conn, error) {
	targets, err := resolve(ctx, address)
	if err != nil {
		return nil, err
	}
	var failures []error
	for _, t := range targets {
		conn, err := t.Dial(ctx)
		if err == nil {
			return conn, nil
		}
		// A fault of the client's credentials is the same for every server.
		if !slices.ContainsFunc(failures, func(e error) bool { return strings.HasSuffix(e.Error(), err.Error()) }) {
			failures = append(failures, naming(t, err))
		}
	}
	return nil, errors.Join(failures...)
}

// DialAll connects to every server of an address, and through them to the other replicas. If some of its servers are
// unreachable or unsupported, it returns the connections to the others and an error that names those that failed.
//
// open is a connection that the caller already has, or nil. Its server is not dialed again, and it is not part of the
// result.
func DialAll(ctx context.Context, address string, open *Conn) ([]*Conn, error) {
	all, err := resolve(ctx, address)
	if err != nil {
		return nil, err
	}
	targets := slices.DeleteFunc(slices.Clone(all), func(t Target) bool { return open != nil && t.Name == open.Name })
	conns, failures := Each(targets, func(t Target) (*Conn, error) {
		conn, err := t.Dial(ctx)
		if err != nil {
			return nil, naming(t, err)
		}
		ctx, cancel := context.WithTimeout(ctx, relayTimeout)
		defer cancel()
		// The command's own call reports any other error.
		_, err = Identify(ctx, conn)
		if _, tooOld := errors.AsType[syncwire.TooOld](err); tooOld || status.Code(err) == codes.Unimplemented {
			conn.Close()
			return nil, naming(t, Explain(address, err))
		}
		return conn, nil
	})
	if err := errors.Join(failures...); err != nil {
		conns = slices.DeleteFunc(conns, func(c *Conn) bool { return c == nil })
		if len(conns) == 0 && open == nil {
			err = errors.Join(distinctCauses(failures)...)
		}
		return conns, err
	}
	direct := conns
	if open != nil {
		direct = append([]*Conn{open}, conns...)
	}
	return append(conns, dialRelayed(ctx, all[0], direct)...), nil
}

// distinctCauses lists the errors with the same cause once, because a fault of the client's credentials is the same for
// every server. It keeps each server that is unreachable.
func distinctCauses(failures []error) []error {
	seen := map[string]bool{}
	return collect.Filter(failures, func(err error) bool {
		cause := cmp.Or(errors.Unwrap(err), err).Error()
		repeated := seen[cause]
		seen[cause] = true
		return !repeated || errors.Is(err, ErrUnreachable)
	})
}

// naming adds the target's name to an error that lacks it.
func naming(t Target, err error) error {
	if strings.Contains(err.Error(), t.Name) {
		return err
	}
	return fmt.Errorf("%s: %w", t.Name, err)
}
