package agents

import (
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/feed"
	"github.com/chancery-project/chancery/internal/mesh"
)

// startSelective returns a hub with a table, and a function that changes the topics of an agent on the node "a" and
// returns the keys that it is sent.
func startSelective(t *testing.T, table *feed.Table[[]byte]) (*Hub, func(*chanceryv1.MeshInterest) string) {
	h := &Hub{mesh: meshTables{all: table, ending: t.Context().Done()}}
	s := h.mesh.open(&stream{origin: Origin{Node: "a"}}, func() {})
	t.Cleanup(s.Close)
	s.subscribe(&chanceryv1.SyncRequest{Mesh: true, MeshPods: true, MeshInterest: new(chanceryv1.MeshInterest)})
	synctest.Wait()
	s.Parts() // the marker that asks for a restart
	return h, func(in *chanceryv1.MeshInterest) (keys string) {
		s.subscribe(&chanceryv1.SyncRequest{MeshInterest: in})
		synctest.Wait()
		u := new(chanceryv1.SyncUpdate)
		if err := proto.Unmarshal(s.Parts().Materialize(), u); err != nil {
			t.Fatal(err)
		}
		for _, c := range u.GetMesh() {
			keys += " " + c.GetKey()
		}
		return strings.TrimSpace(keys)
	}
}

func TestAnAgentFollowsOnlyTheZoneOfItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table feed.Table[[]byte]
		put := func(zone string) {
			value := []byte(`{"zone":"` + zone + `"}`)
			table.Apply(map[string][]byte{mesh.ZoneKey("a"): value, mesh.ZoneKey("b"): value}, nil)
		}
		put("east")
		_, next := startSelective(t, &table)
		if got := next(&chanceryv1.MeshInterest{Serial: 1, Restart: true}); got != "node zone:a" {
			t.Errorf("at first: %q", got)
		}
		put("west")
		if got := next(nil); got != "zone:a" {
			t.Errorf("after a change: %q", got)
		}
	})
}

func TestAddressesOfTheOnDemandFormAreTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table feed.Table[[]byte]
		table.Apply(map[string][]byte{"a/large": []byte(`{"destination": {"name": "a/large"}, "onDemand":
			{"name": "a/large", "headless": true, "ports": [{"endpoints": [{"address": "10.0.0.1"}]}]}}`)}, nil)
		h, next := startSelective(t, &table)
		got := next(&chanceryv1.MeshInterest{Serial: 1, Restart: true, Add: [][]byte{{10, 0, 0, 1}}})
		if !strings.Contains(got, "a/large") || !strings.Contains(got, "range:10.0.0.0/16") || h.ServesWholeMesh() {
			t.Errorf("sent %q; serves the whole mesh: %v", got, h.ServesWholeMesh())
		}
		next(&chanceryv1.MeshInterest{Serial: 2, Add: [][]byte{[]byte(mesh.AllDestinations)}})
		if !h.ServesWholeMesh() {
			t.Error("a subscription to all destinations does not count")
		}
	})
}
