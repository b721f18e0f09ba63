package meshagent

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// meshReplicas is two replicas with the same mesh, and an agent.
type meshReplicas struct {
	t        *testing.T
	table    notify.Table[[]byte]
	replicas [2]*hub.Hub
	agent    *meshTable
	link     *meshLink
}

func withMeshReplicas(t *testing.T, f func(*testing.T, *meshReplicas)) {
	synctest.Test(t, func(t *testing.T) {
		w := &meshReplicas{t: t, agent: newMeshTable(slog.New(slog.DiscardHandler))}
		for i := range w.replicas {
			w.replicas[i] = hub.New(hub.Config{Extensions: []hub.Extension{meshsync.New(meshsync.Config{Mesh: &w.table})}})
			defer w.replicas[i].Close()
			if err := w.replicas[i].Publish(new(chanceryv1.SyncUpdate)); err != nil {
				t.Fatal(err)
			}
		}
		defer w.disconnect()
		f(t, w)
	})
}

// meshLink is a Sync stream that carries only the mesh.
type meshLink struct {
	grpc.ServerStream
	ctx      context.Context
	cancel   func()
	requests chan *chanceryv1.SyncRequest
	updates  chan *chanceryv1.SyncUpdate
	received atomic.Int64 // bytes
	corrupt  atomic.Bool  // the next patch
}

func (l *meshLink) Context() context.Context { return l.ctx }

func (l *meshLink) RecvMsg(m any) error {
	select {
	case r := <-l.requests:
		proto.Merge(m.(proto.Message), r)
		return nil
	case <-l.ctx.Done():
		return l.ctx.Err()
	}
}

func (l *meshLink) SendMsg(m any) error {
	u := new(chanceryv1.SyncUpdate)
	if err := proto.Unmarshal(pkitest.Must(hub.NewCodec().Marshal(m)).Materialize(), u); err != nil {
		return err
	}
	l.received.Add(int64(proto.Size(&chanceryv1.SyncUpdate{Mesh: u.GetMesh()})))
	for _, c := range u.GetMesh() {
		if len(c.Patch) > 0 && l.corrupt.Swap(false) {
			c.Patch[0]++
		}
	}
	select {
	case l.updates <- u:
		return nil
	case <-l.ctx.Done():
		return l.ctx.Err()
	}
}

// connect opens a stream. With whole, the server sees no interest, and sends everything.
func (w *meshReplicas) connect(replica int, whole bool) {
	w.disconnect()
	l := &meshLink{requests: make(chan *chanceryv1.SyncRequest, 8), updates: make(chan *chanceryv1.SyncUpdate)}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	w.link = l
	first := &chanceryv1.SyncRequest{Release: "devel", Mesh: true, MeshInterest: w.agent.FirstInterest()}
	if whole {
		first.MeshInterest = nil
	}
	l.requests <- first
	go w.replicas[replica].Serve(&hub.Caller{ID: "agent", Origin: evidence.Origin{Cluster: "east", Node: "a"}}, l)
	go func() {
		for l.ctx.Err() == nil {
			interest, changed := w.agent.NextInterest()
			if interest != nil {
				if whole {
					w.t.Error("the agent changes its topics although it gets everything")
				}
				l.requests <- &chanceryv1.SyncRequest{MeshInterest: interest}
			}
			select {
			case u := <-l.updates:
				w.agent.Take(u.GetMesh())
			case <-changed:
			case <-time.After(10 * time.Second):
			case <-l.ctx.Done():
			}
		}
	}()
}

func (w *meshReplicas) disconnect() {
	if w.link != nil {
		w.link.cancel()
		synctest.Wait()
	}
}

// settle returns the bytes that the agent has received since the last call.
func (w *meshReplicas) settle() int64 {
	time.Sleep(time.Second)
	return w.link.received.Swap(0)
}

func (w *meshReplicas) put(all map[string]*mesh.Resource, removed ...string) {
	encoded := map[string][]byte{}
	for key, r := range all {
		encoded[key] = pkitest.Must(json.Marshal(r))
	}
	w.table.Apply(encoded, removed)
}

// expect compares the keys of the agent's destinations and pods.
func (w *meshReplicas) expect(when, want string) {
	w.t.Helper()
	w.settle()
	u, _ := w.agent.table.Since(0)
	maps.DeleteFunc(u.Put, func(_ string, r *mesh.Resource) bool { return r.Destination == nil && r.Pod == nil })
	if got := strings.Join(slices.Sorted(maps.Keys(u.Put)), " "); got != want {
		w.t.Errorf("%s, the agent has %.200q; want %q", when, got, want)
	}
}

func (w *meshReplicas) has(key string) bool {
	_, ok := w.agent.table.Get(key)
	return ok
}

func meshIP(network, n int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, byte(network), byte(n >> 8), byte(n)})
}

func serviceTopic(n int) mesh.Topic { return mesh.AddressTopic(meshIP(96, n)) }

// meshService returns shop/N at 10.96.0.N, and its pods at 10.1.0.P.
func meshService(n int, pods ...int) map[string]*mesh.Resource {
	d := &mesh.Destination{
		Name: fmt.Sprint("shop/", n), Addresses: map[string][]netip.Addr{"": {meshIP(96, n)}},
		Identities: []string{"spiffe://td/ns/shop/sa/web"}, Ports: []mesh.Port{{Number: 80}},
	}
	all := map[string]*mesh.Resource{d.Name: {Destination: d}}
	for _, p := range pods {
		e := mesh.Endpoint{Address: meshIP(1, p).String(), Port: 8080, MTLS: true}
		d.Ports[0].Endpoints = append(d.Ports[0].Endpoints, e)
		all[mesh.PodAddress{IP: meshIP(1, p)}.Key()] = &mesh.Resource{Pod: &mesh.Pod{Identities: d.Identities}}
	}
	return all
}

func TestAgentReceivesOnlyWhatItsProxiesUse(t *testing.T) {
	withMeshReplicas(t, func(t *testing.T, w *meshReplicas) {
		w.agent.topics.Subscribe(serviceTopic(1))
		w.connect(0, false)
		if w.settle(); w.has(serviceTopic(1).Key()) || w.has(mesh.PartialKey) {
			t.Error("a server that has not read the mesh has answered")
		}
		w.put(meshService(1, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19))
		w.put(meshService(2, 20))
		w.put(meshService(3, 30))
		w.put(map[string]*mesh.Resource{"pod:10.1.0.20@west": {Pod: new(mesh.Pod)}})
		w.expect("at first", "shop/1")
		for _, key := range []string{mesh.NodeKey, "range:10.1.0.0/16", "range:10.96.0.0/16", serviceTopic(1).Key()} {
			if !w.has(key) {
				t.Errorf("the agent lacks %q", key)
			}
		}

		w.put(meshService(2, 20, 21))
		if n := w.settle(); n != 0 {
			t.Errorf("a pod of an unused Service cost %d bytes", n)
		}
		w.put(meshService(1, 11, 12, 13, 14, 15, 16, 17, 18, 19, 40), "pod:10.1.0.10")
		if n := w.settle(); n == 0 || n > 100 {
			t.Errorf("a replaced pod cost %d bytes", n)
		}

		w.agent.topics.Subscribe(mesh.AddressTopic(meshIP(1, 20)))
		w.agent.topics.Subscribe(mesh.EndpointTopic("shop", meshIP(1, 30)))
		w.agent.topics.Subscribe(mesh.EndpointTopic("bank", meshIP(1, 21)))
		w.agent.topics.Subscribe(serviceTopic(4))
		w.expect("with more topics", "pod:10.1.0.20 shop/1 shop/3")
		w.put(meshService(4))
		w.put(meshService(3, 31))
		w.expect("after changes", "pod:10.1.0.20 shop/1 shop/4")

		w.connect(1, false)
		if n := w.settle(); n > 50 {
			t.Errorf("another replica sent %d bytes", n)
		}
		w.expect("after the move", "pod:10.1.0.20 shop/1 shop/4")

		w.agent.topics.Release(serviceTopic(1), "shop")
		time.Sleep(keepAddress - time.Minute)
		w.expect("within the hour", "pod:10.1.0.20 shop/1 shop/4")
		w.disconnect()
		time.Sleep(24 * time.Hour)
		if w.expect("in an outage", "pod:10.1.0.20 shop/1 shop/4"); !w.has(serviceTopic(1).Key()) {
			t.Error("an answer has expired in an outage")
		}
		w.put(nil, "shop/4")
		w.connect(0, false)
		if w.expect("after the outage", "pod:10.1.0.20"); w.has(serviceTopic(1).Key()) {
			t.Error("an address counts as answered without its destination")
		}
	})
}

func TestAgentWithTooManyTopicsReceivesEverything(t *testing.T) {
	withMeshReplicas(t, func(t *testing.T, w *meshReplicas) {
		w.put(meshService(1, 10))
		w.connect(0, false)
		for n := range mesh.MaxTopics {
			w.agent.topics.Subscribe(mesh.AddressTopic(meshIP(7, n)))
		}
		w.expect("at the limit", "")
		w.agent.topics.Subscribe(serviceTopic(9))
		for range 2 {
			if w.expect("beyond the limit", "pod:10.1.0.10 shop/1"); w.has(mesh.PartialKey) {
				t.Error("the table counts as partial")
			}
			w.connect(1, false)
		}
	})
}

// The agent's table must come to equal the server's, as far as its topics go, whatever happens in whichever order.
func TestMeshSubscriptionConverges(t *testing.T) {
	withMeshReplicas(t, func(t *testing.T, w *meshReplicas) {
		random := rand.New(rand.NewPCG(1, 2))
		held := map[mesh.Topic]bool{}
		whole := false
		w.put(meshService(0))
		w.connect(0, false)
		for step := range 3000 {
			n := random.IntN(8)
			switch action := random.IntN(40); {
			case action < 16:
				all := meshService(n, random.Perm(8)[:random.IntN(8)]...)
				all[fmt.Sprint("shop/", n)].Destination.Headless = action == 0
				w.put(all)
			case action < 20:
				w.put(nil, fmt.Sprint("shop/", n), mesh.PodAddress{IP: meshIP(1, random.IntN(8))}.Key())
			case action < 32:
				topic := []mesh.Topic{
					serviceTopic(n), mesh.AddressTopic(meshIP(1, n)), mesh.EndpointTopic("shop", meshIP(1, n/7)),
				}[action%3]
				if held[topic] = !held[topic]; held[topic] {
					w.agent.topics.Subscribe(topic)
				} else {
					w.agent.topics.Release(topic, "shop")
					w.agent.topics.expire(time.Now().Add(time.Duration(step+2) * keepAddress))
				}
			case action < 34:
				whole = n == 0
				w.connect(n%2, whole)
			case action == 34:
				w.link.corrupt.Store(true)
			case action == 35: // more changes than the table's log holds
				for range 200 {
					w.put(nil, "shop/none")
				}
			}
			if time.Sleep(time.Duration(random.IntN(3)) * 20 * time.Millisecond); step%10 != 0 {
				continue
			}
			w.settle()
			want, _ := w.table.Since(0)
			got, _ := w.agent.table.Since(0)
			for key, value := range want.Put {
				r := new(mesh.Resource)
				topics := []mesh.Topic(nil)
				if err := json.Unmarshal(value, r); err != nil {
					t.Fatal(err)
				}
				if at, isPod := mesh.ParsePodKey(key); isPod {
					topics = append(topics, mesh.AddressTopic(at.IP))
				} else {
					topics = r.Destination.Topics()
				}
				if !whole && !slices.ContainsFunc(topics, func(t mesh.Topic) bool { return held[t] }) {
					r = nil
				}
				if !reflect.DeepEqual(got.Put[key], r) {
					t.Fatalf("step %d: %s is %+v; want %+v", step, key, got.Put[key], r)
				}
			}
			for key := range got.Put {
				if want.Put[key] == nil && !mesh.IsMark(key) && key != mesh.NodeKey {
					t.Fatalf("step %d: %s was not removed", step, key)
				}
			}
			for topic, is := range held {
				if w.has(topic.Key()) != (is && !whole) || w.has(mesh.PartialKey) == whole {
					t.Fatalf("step %d: topic %x, held %v, has the wrong mark", step, topic, is)
				}
			}
		}
	})
}

func TestIdleTopicsOfOneNamespaceDisplaceNoOthers(t *testing.T) {
	var m meshTopics
	use := func(t mesh.Topic, namespace string) {
		m.Subscribe(t)
		m.Release(t, namespace)
	}
	use(serviceTopic(1), "bank")
	for n := range 3 * maxIdleTopics {
		use(mesh.AddressTopic(meshIP(1, n)), "shop")
	}
	if _, kept := m.topics[serviceTopic(1)]; !kept || len(m.topics) > maxIdleTopics {
		t.Errorf("%d idle topics; that of the other namespace among them: %v", len(m.topics), kept)
	}
}
