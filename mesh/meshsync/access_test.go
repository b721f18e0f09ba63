package meshsync

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// scripted is an agent that subscribes to everything, together with its access, its node and its machine.
type scripted struct {
	grpc.ServerStream
	ctx             context.Context
	requests        chan *chanceryv1.SyncRequest
	revoked, closed atomic.Bool

	mu  sync.Mutex // guards got
	got map[string]bool
}

var errAccessLost = errors.New("access lost")

func (a *scripted) Context() context.Context { return a.ctx }
func (a *scripted) Revoked() bool            { return a.revoked.Load() }

func (a *scripted) Check() error {
	if a.closed.Load() {
		return errAccessLost
	}
	return nil
}

func (a *scripted) Pods() (*chanceryv1.NodePods, <-chan struct{}) {
	return &chanceryv1.NodePods{Pods: []*chanceryv1.NodePod{{Uid: "u", Namespace: "bank", ServiceAccount: "db"}}}, nil
}

func (a *scripted) Registrations() (*chanceryv1.MachineRegistrations, <-chan struct{}) {
	return &chanceryv1.MachineRegistrations{
		Version: 1, Registrations: []*chanceryv1.Registration{{SpiffeId: "spiffe://td/ns/foo/sa/sa"}},
	}, nil
}

func (a *scripted) RecvMsg(m any) error {
	select {
	case r := <-a.requests:
		proto.Merge(m.(proto.Message), r)
		return nil
	case <-a.ctx.Done():
		return a.ctx.Err()
	}
}

func (a *scripted) SendMsg(m any) error {
	u, err := decode(m)
	if err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, set := range u.GetPolicies() {
		a.got["policies:"+set.GetKey()] = true
	}
	u.Policies = nil
	u.Version = 0
	u.Protocol = 0
	if len(u.GetNode().GetPods()) == 0 {
		u.Node = nil
	}
	u.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		a.got[string(f.Name())] = true
		return true
	})
	return nil
}

// received returns the fields that arrive until 5 s from now, and that came since the last call.
func (a *scripted) received() string {
	time.Sleep(5 * time.Second)
	a.mu.Lock()
	defer a.mu.Unlock()
	defer clear(a.got)
	return strings.Join(slices.Sorted(maps.Keys(a.got)), " ")
}

func TestRevokedAgentGetsOnlyTrustAndItsOwnPolicies(t *testing.T) {
	for _, machine := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			source := attach.New(policy.Mesh{TrustDomains: []string{"td"}}, "files")
			mesh := new(notify.Table[[]byte])
			var version atomic.Uint64
			text := func() string { return strings.Repeat("a", int(version.Load())) }
			x := New(Config{
				Mesh:     mesh,
				Policies: PolicySource{Subscribe: func(w policy.Workload) PolicySubscription { return source.Subscribe(w) }},
			})
			h := newHub(t, hub.Config{Naming: func(_, _ string) ([]string, trust.NamingStanding) {
				return []string{"spiffe://td/" + text()}, trust.NamingKnown
			}}, x)
			x.Policies.SetMachineEntries(func(_, _, _ string) (*MachineEntry, <-chan struct{}) { return new(MachineEntry), nil })
			source.Ready("files")
			change := func() {
				v := version.Add(1)
				publish(t, h, text())
				h.Naming.Changed()
				mesh.Apply(map[string][]byte{"bank/db": []byte(text())}, nil)
				source.Put("files", deny("foo", "p", "", text()))
				source.Put("files", deny("bank", "p", "", text()))
				if err := h.JWT.PublishJWT(hub.JWTUpdate{Bundles: new(chanceryv1.SignedJWTBundles), Version: v, Since: v}); err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			a := &scripted{ctx: ctx, requests: make(chan *chanceryv1.SyncRequest), got: map[string]bool{}}
			caller := hub.Caller{ID: "spiffe://td/ns/foo/sa/sa", Access: a, Node: a}
			request := &chanceryv1.SyncRequest{
				Release: "devel", Services: []string{"bank/db"}, Mesh: true, Node: true,
				Workloads: []*chanceryv1.PolicyWorkload{workload("own", "web", ""), {Key: "pod", Namespace: "x", PodUid: "u"}},
			}
			const kept = "crls jwt policies:own"
			restored := "mesh naming node policies:pod"
			if machine {
				caller.Node = nil
				caller.Machine = a
				request.Machine = true
				request.Mesh = false
				restored = "naming registrations"
			}
			ended := make(chan error, 1)
			a.revoked.Store(true)
			go func() { ended <- h.Serve(&caller, a) }()
			change()
			a.requests <- request
			eq(t, "revoked from the start", a.received(), kept)
			a.revoked.Store(false)
			time.Sleep(2*time.Second + time.Millisecond) // until the hub reads the pods again
			a.requests <- request                        // an agent asks for the policies of pods once they are listed
			eq(t, "restored", a.received(), restored)
			a.revoked.Store(true)
			change()
			eq(t, "revoked while connected", a.received(), kept)

			a.closed.Store(true)
			publish(t, h, "with the agent's own SVID")
			eq(t, "before the stream closes", a.received(), "crls")
			if len(ended) == 0 || !errors.Is(<-ended, errAccessLost) {
				t.Error("the stream did not end within 5 s")
			}
		})
	}
}
