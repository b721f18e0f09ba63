package meshsync

import (
	"bytes"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/meshtable"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
)

func addressTopics(n int) (all [][]byte) {
	for i := range n {
		all = append(all, []byte{10, 0, byte(i >> 8), byte(i)})
	}
	return all
}

func TestMeshInterestsAreChecked(t *testing.T) {
	for name, in := range map[string]*chanceryv1.MeshInterest{
		"many topics":  {Add: addressTopics(mesh.MaxTopics + 1)},
		"a long topic": {Remove: [][]byte{make([]byte, 17)}},
		"half a hash":  {Held: make([]byte, 8)},
		"many hashes":  {Held: make([]byte, (mesh.MaxHeld+1)*mesh.DigestSize)},
	} {
		err := New(Config{}).Check(&chanceryv1.SyncRequest{MeshInterest: in})
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestLargeMeshInterestsCountAsSeveral(t *testing.T) {
	for topics, want := range map[int]int{1: 0, 100: 0, mesh.MaxTopics / 2: hub.AmendmentBurst, mesh.MaxTopics: hub.AmendmentBurst} {
		all := addressTopics(topics)
		if got := surcharge(&chanceryv1.MeshInterest{Add: all, Remove: all}); got != want {
			t.Errorf("%d topics added and removed: %d more messages, want %d", topics, got, want)
		}
	}
}

// openTable opens the stream of an agent to an extension that has only destinations.
func openTable(t *testing.T, table *meshtable.Table, origin evidence.Origin) hub.Subscription {
	x := New(Config{Mesh: table})
	t.Cleanup(x.Close)
	return x.Open(hub.Peer{Origin: origin, Wake: func() {}})
}

func TestMachinesOutsideTheMeshGetNoMeshTable(t *testing.T) {
	var table meshtable.Table
	table.Apply(map[string][]byte{"bank/ledger": []byte("{}")}, nil)
	for machine, want := range map[string]bool{"": true, "ci": false} {
		s := openTable(t, &table, evidence.Origin{Machine: machine})
		s.Subscribe(&chanceryv1.SyncRequest{Mesh: true})
		if got := bytes.Contains(s.Parts().Materialize(), []byte("bank/ledger")); got != want {
			t.Errorf("machine %q got the table: %v; want %v", machine, got, want)
		}
		s.Close()
	}
}

func TestAnAgentGetsThePodsAndZoneOfItsOrigin(t *testing.T) {
	var table meshtable.Table
	want := map[string]bool{"pod:10.1.0.1@east": true, "pod:10.1.0.2@west": false, "zone:a": true, "zone:b": false}
	for key := range want {
		table.Apply(map[string][]byte{key: []byte("{}")}, nil)
	}
	s := openTable(t, &table, evidence.Origin{Cluster: "east", Node: "a"})
	defer s.Close()
	s.Subscribe(&chanceryv1.SyncRequest{Mesh: true})
	data := s.Parts().Materialize()
	for key, sent := range want {
		eq(t, key, bytes.Contains(data, []byte(key)), sent)
	}
}

func TestAMachineGetsTheTableOfItsEntrysCluster(t *testing.T) {
	for _, byTopic := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			west := new(meshtable.Table)
			west.Apply(map[string][]byte{mesh.SettingsKey: []byte(`{"of":"west"}`)}, nil)
			var known atomic.Bool
			var woken atomic.Int32
			tables := &destinations{server: meshtable.Server{Done: t.Context().Done()}}
			tables.tableOf = func(cluster string, machine bool) *meshtable.Table {
				if cluster == "west" && machine && known.Load() {
					return west
				}
				return nil
			}
			machine := new(machinePolicies)
			s := tables.open(hub.Peer{Machine: new(testMachine), Wake: func() { woken.Add(1) }},
				&PolicyStream{machine: machine})
			defer s.Close()
			request := &chanceryv1.SyncRequest{Mesh: true}
			if byTopic {
				request.MeshInterest = &chanceryv1.MeshInterest{Restart: true}
			}
			s.Subscribe(requestOf(request))
			eq(t, "bytes before it has an entry", s.Parts().Len(), 0)
			machine.cluster.Store(new("west"))
			machine.members.Add(1)
			eq(t, "bytes before its table is known", s.Parts().Len(), 0)
			known.Store(true)
			before := woken.Load()
			time.Sleep(2 * time.Second)
			eq(t, "woken to try again", woken.Load() > before, true)
			data := s.Parts().Materialize()
			if byTopic {
				u := new(chanceryv1.SyncUpdate)
				if err := proto.Unmarshal(data, u); err != nil || len(u.GetMesh()) != 1 || !u.GetMesh()[0].GetLost() {
					t.Fatalf("it is not asked for its topics again: %v, %v", u, err)
				}
				synctest.Wait()
				s.Subscribe(requestOf(request))
				data = s.Parts().Materialize()
			}
			eq(t, "it has west's table", bytes.Contains(data, []byte("west")), true)
		})
	}
}

func TestAgentsCompareOnlyTheVersionsOfTheirCluster(t *testing.T) {
	all := []ResourceVersion{{Cluster: "east", Kind: "A", Revision: 1}, {Cluster: "west", Kind: "A", Revision: 2, Failing: true}}
	for cluster, want := range map[string][]ResourceVersion{"east": all[:1], "west": all[1:], "unwatched": all} {
		eq(t, cluster, fmt.Sprint(ofCluster(all, cluster)), fmt.Sprint(want))
	}
}
