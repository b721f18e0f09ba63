// Package inbound serves port policies to Linkerd proxies, as io.linkerd.proxy.inbound.InboundServerPolicies.
//
// A proxy gets only the policies of pods with its own service account, and nothing until all sources have been read.
// A watch ends within seconds once its caller's certificate no longer authenticates it. If the caller's identity is
// revoked, its port is closed first. Other proxies lose that identity from the policies that name it.
package inbound

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"math"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	pb "github.com/linkerd/linkerd2-proxy-api/go/inbound"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/mesh/linkerd/pods"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/percluster"
)

// recheckInterval is how often the caller of a watch is authenticated again.
const recheckInterval = 2 * time.Second

// Service implements InboundServerPolicies.
type Service struct {
	pb.UnimplementedInboundServerPoliciesServer

	Policies *percluster.Attachers
	Pods     *pods.Index
	Cluster  string // of the proxies
	Settings linkerd.Settings
	// Caller authenticates a call. Its error is a gRPC status.
	Caller func(context.Context) (namespace, account string, err error)
	// Recheck returns a function that fails once Caller would, but is cheaper. If it is nil, Caller is called again.
	Recheck func(context.Context) func() error
	// Ready, unless it is nil, delays all answers until it is closed.
	Ready <-chan struct{}

	watches atomic.Int64
}

// Watches returns the number of calls in progress.
func (s *Service) Watches() int { return int(s.watches.Load()) }

// GetPort returns a port's current policy.
func (s *Service) GetPort(ctx context.Context, spec *pb.PortSpec) (server *pb.Server, _ error) {
	done := errors.New("done")
	err := s.watch(ctx, spec, func(first *pb.Server) error {
		server = first
		return done
	})
	if err != done {
		return nil, err
	}
	return server, nil
}

// WatchPort sends a port's policy, and again whenever it changes. It authenticates the caller again at each
// recheckInterval. A caller that is denied gets closedPort before the call fails.
func (s *Service) WatchPort(spec *pb.PortSpec, stream pb.InboundServerPolicies_WatchPortServer) error {
	ctx, refuse := context.WithCancelCause(stream.Context())
	defer refuse(nil)
	recheck := func() error {
		_, _, err := s.Caller(ctx)
		return err
	}
	if s.Recheck != nil {
		recheck = s.Recheck(ctx)
	}
	// Send blocks while a proxy does not read, until this handler returns.
	done := make(chan error, 1)
	go func() {
		defer func() {
			if v := recover(); v != nil { // the server's interceptor covers only the handler's goroutine
				slog.Error("panic in a Linkerd proxy's policy watch", "panic", v, "stack", string(debug.Stack()))
				done <- status.Error(codes.Internal, "internal error")
			}
		}()
		err := s.watch(ctx, spec, stream.Send)
		if denied(err) || denied(context.Cause(ctx)) {
			stream.Send(encoder{}.server(closedPort)) // the call fails in any case
		}
		done <- err
	}()
	tick := time.Tick(recheckInterval)
	var err error
	for err == nil {
		select {
		case err = <-done:
		case <-tick:
			err = recheck()
		}
	}
	refuse(err)
	if denied(err) { // leaves time for closedPort, after which a proxy calls again without a backoff
		clock.Sleep(stream.Context(), recheckInterval)
	}
	return err
}

// closedPort is the policy for a caller that is denied, because its identity is revoked or is not the pod's. After a
// mere refusal, its proxy would keep an outdated policy, or fall back to a default that usually admits everyone.
var closedPort = &policy.PortPolicy{Ref: policy.Default("refused"), Protocol: policy.ProtocolOpaque}

func denied(err error) bool { return status.Code(err) == codes.PermissionDenied }

// watch authenticates the caller, and calls send with the port's policy and with each change of it. It returns when
// send fails, the pod is gone or ctx is canceled.
func (s *Service) watch(ctx context.Context, spec *pb.PortSpec, send func(*pb.Server) error) error {
	namespace, account, err := s.Caller(ctx)
	if err != nil {
		return err
	}
	key, err := parseSpec(spec)
	if err != nil {
		return err
	}
	if key.Namespace != namespace {
		return status.Errorf(codes.PermissionDenied,
			"service account %s/%s cannot read the policies of namespace %.100q",
			namespace, account, key.Namespace)
	}
	s.watches.Add(1)
	defer s.watches.Add(-1)
	if s.Ready != nil && !clock.Await(ctx, s.Ready) {
		return status.FromContextError(ctx.Err()).Err()
	}
	w, err := s.Pods.Watch(ctx, pods.Query{Key: key, Cluster: s.Cluster, ServiceAccount: account})
	if err != nil {
		return status.FromContextError(err).Err()
	}
	defer w.Close()
	w.Await(ctx)
	var sent *policy.PortPolicy
	var domains []string
	port := uint16(spec.GetPort())
	missing := status.Errorf(codes.NotFound,
		"unknown server: there is no pod %s/%.253s with service account %s", namespace, key.Name, account)
	err = w.Sets(ctx, s.Policies, missing, func(set *policy.Set) error {
		next := withoutRevoked(set, port, s.Settings)
		if reflect.DeepEqual(sent, next) && slices.Equal(domains, set.Mesh.TrustDomains) {
			return nil
		}
		sent = next
		domains = set.Mesh.TrustDomains
		return send(encoder{s.Settings, &set.Mesh}.server(next))
	})
	if ctx.Err() != nil {
		return status.FromContextError(ctx.Err()).Err()
	}
	return err
}

// parseSpec returns the pod of a request, which older proxies name as NAMESPACE:POD, and newer ones in JSON.
func parseSpec(spec *pb.PortSpec) (key pods.Key, _ error) {
	if port := spec.GetPort(); port == 0 || port > math.MaxUint16 {
		return key, status.Errorf(codes.InvalidArgument, "port %d is out of range (1-65535)", port)
	}
	var workload struct {
		Namespace string `json:"ns"`
		Pod       string `json:"pod"`
		External  string `json:"external_workload"`
	}
	if !strings.HasPrefix(spec.GetWorkload(), "{") {
		workload.Namespace, workload.Pod, _ = strings.Cut(spec.GetWorkload(), ":")
	} else if json.Unmarshal([]byte(spec.GetWorkload()), &workload) != nil {
		workload.Namespace = ""
	}
	switch {
	case workload.External != "":
		return key, status.Error(codes.NotFound, "unknown server: ExternalWorkloads are not supported")
	case workload.Namespace == "" || workload.Pod == "":
		return key, status.Errorf(codes.InvalidArgument,
			`invalid workload %.100q; it should be NAMESPACE:POD or {"ns":NAMESPACE,"pod":POD}`, spec.GetWorkload())
	}
	return pods.Key{Namespace: workload.Namespace, Name: workload.Pod}, nil
}
