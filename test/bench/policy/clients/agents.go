package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/mesh/ecds"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/sds/socket"
)

// agents are the attacher of a server, and the agents of all workloads behind one socket.
type agents struct {
	attacher  *attach.Attacher
	follows   []*attach.Subscription
	workloads []*ecds.Workload
	served    *grpc.Server
	cancel    context.CancelFunc
	wg        sync.WaitGroup

	mu       sync.Mutex
	failed   error
	enforced []uint64 // of each workload: the number of the newest policies
	version  []uint64 // and the generation of its set
}

func startAgents(path string, clients, policies int) (*agents, error) {
	a := &agents{
		attacher: attach.New(policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"cluster.local"}, Paths: policy.PathBase}, "bench"),
		enforced: make([]uint64, clients), version: make([]uint64, clients),
	}
	var objects []policy.Object
	for i := range policies {
		objects = append(objects, object(fmt.Sprintf("p%03d", i), "istio-system", "/path/"+fmt.Sprint(i)))
	}
	objects = append(objects, object("changing", "istio-system", "/before"))
	a.attacher.Replace("bench", objects)
	a.attacher.Ready("bench")
	ctx, cancel := context.WithCancel(context.Background())
	a.cancel = cancel
	for i := range clients {
		a.follows = append(a.follows, a.attacher.Subscribe(policy.Workload{Namespace: fmt.Sprintf("ns-%d", i%100), Name: fmt.Sprintf("pod-%d", i), ServiceAccount: "app"}))
		a.workloads = append(a.workloads, ecds.NewWorkload(nil))
	}
	for i := range clients {
		a.wg.Go(func() { a.follow(ctx, i) })
	}
	var streams atomic.Int64
	// The kernel says of all clients that they are this process; so they are told apart by the order of their streams, of which each has as many.
	server, err := ecds.New(ecds.Config{Attest: func(context.Context, socket.Peer) (*ecds.Workload, error) {
		return a.workloads[int(streams.Add(1)-1)/len(filters)%clients], nil
	}})
	if err != nil {
		return nil, err
	}
	ln, err := socket.Listen(path)
	if err != nil {
		return nil, err
	}
	a.served = grpc.NewServer(grpc.Creds(socket.Credentials{}), grpc.ReadBufferSize(1<<10), grpc.WriteBufferSize(16<<10))
	server.Register(a.served)
	a.wg.Go(func() { a.served.Serve(ln) })
	return a, nil
}

// object is a policy for all workloads of the mesh.
func object(name, namespace, path string) policy.Object {
	ref := policy.Ref{Kind: "AuthorizationPolicy", Namespace: namespace, Name: name}
	from := policy.Match{Field: policy.FieldPrincipal, Values: []policy.Value{{Type: policy.Exact, Text: "cluster.local/ns/a/sa/" + name}}, At: "spec.rules[0].from[0].source.principals"}
	to := policy.Match{Field: policy.FieldPath, Values: []policy.Value{{Type: policy.Prefix, Text: path}}, At: "spec.rules[0].to[0].operation.paths"}
	return policy.Object{Ref: ref, Source: "bench", Authorization: &policy.Authorization{
		Ref: ref, Action: policy.Deny, Rules: []policy.Rule{{From: []policy.Clause{{from}}, To: []policy.Clause{{to}}}},
	}}
}

// follow is what the agent of a workload does: it has each set enforced.
func (a *agents) follow(ctx context.Context, i int) {
	for {
		set, generation, changed := a.follows[i].Set()
		if set != nil {
			number, err := a.workloads[i].Enforce(set)
			a.mu.Lock()
			a.enforced[i] = number
			a.version[i] = generation
			if err != nil && a.failed == nil {
				a.failed = err
			}
			a.mu.Unlock()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (a *agents) push(ctx context.Context, n int) (func(context.Context) error, error) {
	a.attacher.Put("bench", object("changing", "istio-system", fmt.Sprintf("/after/%d", n)))
	return a.settled, nil
}

// settled waits until each workload has the newest set enforced, and its client has acknowledged it.
func (a *agents) settled(ctx context.Context) error {
	for i, w := range a.workloads {
		for {
			state, said := w.State()
			_, newest, _ := a.follows[i].Set()
			a.mu.Lock()
			number := a.enforced[i]
			version := a.version[i]
			failed := a.failed
			a.mu.Unlock()
			if failed != nil {
				return failed
			}
			if version == newest && number != 0 && state.Taken == number {
				break
			}
			if len(state.Rejections) > 0 {
				return fmt.Errorf("rejected: %s", state.Rejections[0].Why)
			}
			select {
			case <-said:
			case <-time.After(10 * time.Millisecond): // the agent has not seen the set yet
			case <-ctx.Done():
				return fmt.Errorf("workload %d: taken %d of %d: %w", i, state.Taken, number, ctx.Err())
			}
		}
	}
	return nil
}

func (a *agents) stop() {
	a.cancel()
	a.served.Stop()
	a.wg.Wait()
}
