package agents

import (
	"bytes"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/feed"
	"github.com/chancery-project/chancery/internal/mesh"
)

func TestAMachineGetsTheTableOfItsEntrysCluster(t *testing.T) {
	for _, byTopic := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			west, ending := new(feed.Table[[]byte]), make(chan struct{})
			defer close(ending)
			west.Apply(map[string][]byte{mesh.SettingsKey: []byte(`{"of":"west"}`)}, nil)
			var known atomic.Bool
			var woken atomic.Int32
			tables := &meshTables{ending: ending, tableOf: func(cluster string, machine bool) *feed.Table[[]byte] {
				if cluster == "west" && machine && known.Load() {
					return west
				}
				return nil
			}}
			machine := new(machinePolicies)
			s := tables.open(&stream{machine: new(testMachine), policies: &PolicyStream{machine: machine}},
				func() { woken.Add(1) })
			defer s.Close()
			request := &chanceryv1.SyncRequest{Mesh: true}
			if byTopic {
				request.MeshInterest = &chanceryv1.MeshInterest{Restart: true}
			}
			s.subscribe(request)
			eq(t, "bytes before it has an entry", s.Parts().Len(), 0)
			machine.cluster.Store(new("west"))
			machine.members.Add(1)
			eq(t, "bytes before its table is known", s.Parts().Len(), 0)
			known.Store(true)
			before := woken.Load()
			time.Sleep(2 * bindAgain)
			eq(t, "woken to try again", woken.Load() > before, true)
			data := s.Parts().Materialize()
			if byTopic {
				u := new(chanceryv1.SyncUpdate)
				if err := proto.Unmarshal(data, u); err != nil || len(u.GetMesh()) != 1 || !u.GetMesh()[0].GetLost() {
					t.Fatalf("it is not asked for its topics again: %v, %v", u, err)
				}
				synctest.Wait()
				s.subscribe(request)
				data = s.Parts().Materialize()
			}
			eq(t, "it has west's table", bytes.Contains(data, []byte("west")), true)
		})
	}
}

func TestAgentsCompareOnlyTheVersionsOfTheirCluster(t *testing.T) {
	all := []Reading{{Cluster: "east", Kind: "A", Revision: 1}, {Cluster: "west", Kind: "A", Revision: 2, Failing: true}}
	for cluster, want := range map[string][]Reading{"east": all[:1], "west": all[1:], "unwatched": all} {
		eq(t, cluster, fmt.Sprint(ofCluster(all, cluster)), fmt.Sprint(want))
	}
}
