package agents

import (
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/feed"
	"github.com/chancery-project/chancery/internal/mesh"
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
		if err := checkInterest(in); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestLargeMeshInterestsCountAsSeveral(t *testing.T) {
	for topics, want := range map[int]int{1: 0, 100: 0, mesh.MaxTopics / 2: interestRate, mesh.MaxTopics: interestBurst} {
		all := addressTopics(topics)
		if got := surcharge(&chanceryv1.MeshInterest{Add: all, Remove: all}); got != want {
			t.Errorf("%d topics added and removed: %d more messages, want %d", topics, got, want)
		}
	}
}

func TestMeshSelectionsAreBoundedAndWokenOnlyForTheirTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table feed.Table[[]byte]
		table.Apply(map[string][]byte{"pod:10.0.0.1": []byte("{}")}, nil)
		x, woken := newMeshIndex(&table, t.Context().Done()), map[string]int{}
		open := func(place string, topics int) *meshStream {
			s := meshType{&table, x}.open(&stream{place: place}, func() {}).(*meshStream)
			s.selection, s.subscribed = x.open(place, Origin{}, func() { woken[place]++ }), true
			synctest.Wait()
			s.subscribe(&chanceryv1.SyncRequest{
				MeshInterest: &chanceryv1.MeshInterest{Serial: 1, Restart: true, Add: addressTopics(topics)},
			})
			s.Parts()
			return s
		}
		all := []*meshStream{open("a", mesh.MaxTopics), open("a", mesh.MaxTopics), open("a", mesh.MaxTopics)}
		if all[1].selection == nil || all[2].selection != nil {
			t.Error("only the third stream of a place should exceed its quota")
		}
		x.topics.limit = x.topics.used
		if all = append(all, open("b", freeMeshTopics-1)); all[3].selection == nil {
			t.Error("a small subscription was refused because of others")
		}

		clear(woken)
		table.Apply(map[string][]byte{"pod:10.0.9.0": []byte("{}")}, nil)
		if synctest.Wait(); woken["a"] != 2 || woken["b"] != 0 {
			t.Errorf("woken: %v", woken)
		}

		for _, topic := range addressTopics(100) { // without reading the answers
			all[3].subscribe(&chanceryv1.SyncRequest{MeshInterest: &chanceryv1.MeshInterest{Remove: [][]byte{topic}}})
		}
		if s := all[3].selection; !s.lost || len(s.duePods) > 0 {
			t.Errorf("%d pods are due for an agent that does not read", len(s.duePods))
		}
		for _, s := range all {
			s.Close()
		}
		if len(x.watchers) > 0 || x.topics.used != 0 {
			t.Errorf("%d topics are watched and %d charged without streams", len(x.watchers), x.topics.used)
		}
	})
}
