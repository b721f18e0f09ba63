package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/random"
)

const (
	// avoidTime is how long a server is tried last after it failed, was busy or closed the stream.
	avoidTime = 15 * time.Second

	maxAddresses = 64 // per name
	maxTries     = 8  // per call
)

// Address is a resolved server address.
type Address struct {
	Name string // host:port as configured, which the TLS handshake names
	Addr string // IP:port, or name if a proxy looks it up
}

// String returns the server's name, and its address if that differs.
func (a Address) String() string {
	if a.Name == a.Addr {
		return a.Addr
	}
	return a.Name + " at " + a.Addr
}

// ViaProxy reports whether the environment configures a proxy for a server. The proxy then resolves the name.
func ViaProxy(name string) bool { return network.ProxyFor(name) != nil }

// Servers resolves and orders the servers for each call. It never excludes a server permanently.
type Servers struct {
	Names    []string
	Resolver *net.Resolver // nil = net.DefaultResolver

	known addressBook

	mu    sync.Mutex           // guards avoid
	avoid map[string]time.Time // until when each address is tried last
}

// lookup returns the addresses of one name.
func lookup(ctx context.Context, r *net.Resolver, name string) ([]Address, error) {
	host, port, err := net.SplitHostPort(name)
	if err != nil {
		return nil, err
	}
	if net.ParseIP(host) != nil || ViaProxy(name) {
		return []Address{{name, name}}, nil
	}
	hosts, err := r.LookupHost(ctx, host)
	if err != nil {
		return nil, err
	}
	// Shuffle before truncating, so that no address is always left out.
	random.Shuffle(hosts)
	var out []Address
	for _, h := range hosts[:min(len(hosts), maxAddresses)] {
		out = append(out, Address{name, net.JoinHostPort(h, port)})
	}
	return out, nil
}

// Find returns the addresses of all names in the order to try them: random, so that a fleet spreads over the current
// servers, with avoided ones last. It also returns the failed lookups, for which it uses the last known addresses.
func (s *Servers) Find(ctx context.Context) ([]Address, Failures) {
	all, failed := s.known.resolve(ctx, cmp.Or(s.Resolver, network.Resolver()), s.Names)
	return s.order(all), failed
}

// order shuffles the addresses, puts avoided ones last, and drops duplicates and any beyond maxTries.
func (s *Servers) order(all []Address) []Address {
	random.Shuffle(all)
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	var good, bad []Address
	seen := map[string]bool{}
	for _, a := range all {
		switch {
		case seen[a.Addr]: // a duplicate
		case now.Before(s.avoid[a.Addr]):
			bad = append(bad, a)
		default:
			good = append(good, a)
		}
		seen[a.Addr] = true
	}
	// oldest failure first
	slices.SortStableFunc(bad, func(a, b Address) int { return s.avoid[a.Addr].Compare(s.avoid[b.Addr]) })
	out := append(good, bad...)
	return out[:min(len(out), maxTries)]
}

// Record records whether a server should be tried last for a while.
func (s *Servers) Record(a Address, bad bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !bad {
		delete(s.avoid, a.Addr)
		return
	}
	now := time.Now()
	maps.DeleteFunc(s.avoid, func(_ string, until time.Time) bool { return now.After(until) })
	if s.avoid == nil {
		s.avoid = map[string]time.Time{}
	}
	if len(s.avoid) < maxAddresses {
		s.avoid[a.Addr] = now.Add(avoidTime)
	}
}

// Avoids reports whether a server is currently tried last.
func (s *Servers) Avoids(a Address) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Now().Before(s.avoid[a.Addr])
}

// Failure is the error from one server.
type Failure struct {
	Who string
	Err error
}

// Failures holds the errors of one call.
type Failures []Failure

// Error names each server and its error.
func (f Failures) Error() string {
	all := collect.Map(f, func(x Failure) string { return x.Who + ": " + x.Err.Error() })
	if len(all) == 1 {
		return "server " + all[0]
	}
	return "all servers failed: " + strings.Join(all, "; ")
}

// Unwrap returns the errors one by one.
func (f Failures) Unwrap() []error {
	return collect.Map(f, func(x Failure) error { return x.Err })
}

// Untrusted is the error for a server whose certificate is not under a known root: the agent or the server has missed a
// change of roots. It is also the error for a server that the bundle key has not endorsed.
type Untrusted struct {
	Err   error  // of the call
	Cause error  // of the verification
	File  string // names the source of the known roots
}

// Error includes the remedy.
func (u *Untrusted) Error() string {
	if cause, is := errors.AsType[*unendorsed](u.Cause); is {
		return cause.Error()
	}
	file := cmp.Or(u.File, "the agent's serverRoots")
	return fmt.Sprintf(
		"the server's certificate is not under a known root (%v): if the roots have changed, run `chancery "+
			"authority show -o pem -c SERVER.yaml` on a server and put its output into %s", u.Cause, file)
}

// Unwrap returns the error of the call.
func (u *Untrusted) Unwrap() error { return u.Err }
