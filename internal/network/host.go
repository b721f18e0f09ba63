package network

import (
	"context"
	"net"
)

// SimulatedHost is the simulated host of a program.
type SimulatedHost interface {
	Dial(ctx context.Context, network, address string) (net.Conn, error)
	Listen(network, address string) (net.Listener, error)
	Resolver() *net.Resolver
	// StandIn returns what takes the place of a database, a key store or a parent CA, or nil.
	StandIn(name string) any
}

// current returns the calling goroutine's simulated host, or nil.
var current = func() SimulatedHost { return nil }

// Simulate sets the function that returns the calling goroutine's host, or nil for the real one. Only
// test/simulation/world calls it, during initialization.
func Simulate(of func() SimulatedHost) { current = of }

// Dial is like net.Dialer.DialContext.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return DirectDialer(new(net.Dialer))(ctx, network, address)
}

// DirectDialer returns d.DialContext, or the dialer of the caller's simulated host. Any goroutine may call the result.
func DirectDialer(d *net.Dialer) func(ctx context.Context, network, address string) (net.Conn, error) {
	if h := current(); h != nil {
		return h.Dial
	}
	return d.DialContext
}

// GRPCDialer returns the argument of grpc.WithContextDialer for a fixed network. It is nil on a real host, so that gRPC
// dials by itself. It is for Unix sockets; a Dialer dials all other addresses.
func GRPCDialer(network string) func(ctx context.Context, address string) (net.Conn, error) {
	h := current()
	if h == nil {
		return nil
	}
	return func(ctx context.Context, address string) (net.Conn, error) { return h.Dial(ctx, network, address) }
}

// Listen is like net.Listen.
func Listen(network, address string) (net.Listener, error) {
	if h := current(); h != nil {
		return h.Listen(network, address)
	}
	return net.Listen(network, address)
}

// IsSimulated reports whether the calling goroutine runs on a simulated host.
func IsSimulated() bool { return current() != nil }

// Resolver returns net.DefaultResolver, or the resolver of a simulated host.
func Resolver() *net.Resolver {
	if h := current(); h != nil {
		return h.Resolver()
	}
	return net.DefaultResolver
}

// StandIn returns what a simulated host has in place of the service that a config names.
func StandIn[T any](name string) (service T, ok bool) {
	if h := current(); h != nil {
		service, ok = h.StandIn(name).(T)
	}
	return service, ok
}
