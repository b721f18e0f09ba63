package meshtable

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh"
)

// open returns a stream with a server of its own.
func open(t *testing.T, table *Table, a Agent) (*Server, *Stream) {
	server := &Server{Done: t.Context().Done()}
	a.Wake = func() {}
	s := server.Open(a, table)
	t.Cleanup(s.Close)
	return server, s
}

// sent decodes the next update of a stream.
func sent(t *testing.T, s *Stream) []*chanceryv1.MeshChange {
	t.Helper()
	u := new(chanceryv1.SyncUpdate)
	if err := proto.Unmarshal(s.Parts().Materialize(), u); err != nil {
		t.Fatal(err)
	}
	return u.GetMesh()
}

func TestMeshSpansUpdates(t *testing.T) {
	var table Table
	_, s := open(t, &table, Agent{})
	next := func() (out string) {
		for _, c := range sent(t, s) {
			switch {
			case c.GetRestart():
				out += "["
			case c.GetComplete():
				out += "]"
			default:
				out += fmt.Sprint(len(c.GetValue()) >> 20)
			}
		}
		return out
	}
	expect := func(want ...string) {
		t.Helper()
		for _, w := range append(want, "") {
			if got := next(); got != w {
				t.Fatalf("sent %q; want %q", got, w)
			}
		}
	}
	s.Subscribe(Request{Mesh: true})
	expect() // an empty list would remove what another server sent
	large := bytes.Repeat([]byte("x"), 3<<20)
	table.Apply(map[string][]byte{"a": large, "b": large}, nil)
	expect("[3", "3]")
	table.Apply(nil, []string{"a"})
	expect("0]")
}

func TestPodsGoOnlyToAgentsOfTheirCluster(t *testing.T) {
	var table Table
	value := []byte("{}")
	table.Apply(map[string][]byte{
		"shop/cart": value, "pod:10.1.0.1": value, "pod:fd00::1@east": value, "pod:10.1.0.2@west": value,
		"zone:a": value, "zone:b": value,
	}, nil)
	_, s := open(t, &table, Agent{Cluster: "east", Node: "a"})
	s.Subscribe(Request{Mesh: true})
	var got []string
	for _, c := range sent(t, s) {
		if c.GetKey() != "" {
			got = append(got, c.GetKey()+"="+string(c.GetValue()))
		}
	}
	const want = `node={"node":"a"} pod:10.1.0.1={} pod:fd00::1@east={} shop/cart={} zone:a={}`
	if slices.Sort(got); strings.Join(got, " ") != want {
		t.Errorf("sent %q; want %s", got, want)
	}
	for key, want := range map[string]bool{"pod:10.1.0.1": true, "pod:10.1.0.2@west": false} {
		table.Apply(nil, []string{key})
		if sent := len(s.Parts()) > 0; sent != want {
			t.Errorf("the removal of %s caused an update: %v", key, sent)
		}
	}
}

// startSelective returns a server with a table, and a function that changes the topics of an agent on the node "a" and
// returns the keys that it is sent.
func startSelective(t *testing.T, table *Table) (*Server, func(*Interest) string) {
	server, s := open(t, table, Agent{Node: "a"})
	s.Subscribe(Request{Mesh: true, Interest: new(Interest)})
	synctest.Wait()
	s.Parts() // the "lost" marker
	return server, func(in *Interest) (keys string) {
		s.Subscribe(Request{Interest: in})
		synctest.Wait()
		for _, c := range sent(t, s) {
			keys += " " + c.GetKey()
		}
		return strings.TrimSpace(keys)
	}
}

func TestAnAgentFollowsOnlyTheZoneOfItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table
		put := func(zone string) {
			value := []byte(`{"zone":"` + zone + `"}`)
			table.Apply(map[string][]byte{mesh.ZoneKey("a"): value, mesh.ZoneKey("b"): value}, nil)
		}
		put("east")
		_, next := startSelective(t, &table)
		if got := next(&Interest{Serial: 1, Restart: true}); got != "node zone:a" {
			t.Errorf("at first: %q", got)
		}
		put("west")
		if got := next(nil); got != "zone:a" {
			t.Errorf("after a change: %q", got)
		}
	})
}

func TestAddressesOfHeadlessEndpointsAreTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table
		table.Apply(map[string][]byte{"a/large": []byte(`{"destination":
			{"name": "a/large", "headless": true, "ports": [{"endpoints": [{"address": "10.0.0.1"}]}]}}`)}, nil)
		_, next := startSelective(t, &table)
		got := next(&Interest{Serial: 1, Restart: true, Add: [][]byte{{10, 0, 0, 1}}})
		if !strings.Contains(got, "a/large") || !strings.Contains(got, "range:10.0.0.0/16") {
			t.Errorf("sent %q", got)
		}
	})
}

func addressTopics(n int) (all [][]byte) {
	for i := range n {
		all = append(all, []byte{10, 0, byte(i >> 8), byte(i)})
	}
	return all
}

func TestMeshSelectionsAreBoundedAndWokenOnlyForTheirTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table
		table.Apply(map[string][]byte{"pod:10.0.0.1": []byte("{}")}, nil)
		server := &Server{Done: t.Context().Done()}
		woken := map[string]int{}
		x := server.indexOf(&table)
		open := func(key string, topics int) *Stream {
			s := server.Open(Agent{QuotaKey: key, Wake: func() {}}, &table)
			s.selection = x.newSelection(&Agent{QuotaKey: key, Wake: func() { woken[key]++ }})
			s.subscribed = true
			synctest.Wait()
			s.Subscribe(Request{Interest: &Interest{Serial: 1, Restart: true, Add: addressTopics(topics)}})
			s.Parts()
			return s
		}
		all := []*Stream{open("a", mesh.MaxTopics), open("a", mesh.MaxTopics), open("a", mesh.MaxTopics)}
		if all[1].selection == nil || all[2].selection != nil {
			t.Error("only the third stream of a key should exceed its quota")
		}
		rest := maxAllTopics - x.quota.Used
		x.quota.Add("all others", rest)
		if all = append(all, open("b", freeTopics-1)); all[3].selection == nil {
			t.Error("a small subscription was refused because of others")
		}
		x.quota.Add("all others", -rest)

		clear(woken)
		table.Apply(map[string][]byte{"pod:10.0.9.0": []byte("{}")}, nil)
		if synctest.Wait(); woken["a"] != 2 || woken["b"] != 0 {
			t.Errorf("woken: %v", woken)
		}

		for _, topic := range addressTopics(100) { // without reading the answers
			all[3].Subscribe(Request{Interest: &Interest{Remove: [][]byte{topic}}})
		}
		if s := all[3].selection; !s.needsRestart || len(s.dirtyPods) > 0 {
			t.Errorf("%d pods are dirty for an agent that does not read", len(s.dirtyPods))
		}
		for _, s := range all {
			s.Close()
		}
		if len(x.subscribers) > 0 || x.quota.Used != 0 {
			t.Errorf("%d topics have subscribers and %d are charged without streams", len(x.subscribers), x.quota.Used)
		}
	})
}

// An index holds its lock while Agent.Wake waits for the hub's, and the hub holds its own while it calls Open. If Open
// waited for a reader that waits for the index, the three would deadlock.
func TestOpenDoesNotWaitForAnIndex(t *testing.T) {
	server, s := open(t, new(Table), Agent{})
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	go server.Usage()
	waitUntilBlockedIn("meshtable.(*Server).Usage")
	if !server.mu.TryLock() {
		t.Fatal("Usage holds the server's lock while it waits for an index")
	}
	server.mu.Unlock()
}

// waitUntilBlockedIn returns once a goroutine waits for a mutex within a function.
func waitUntilBlockedIn(function string) {
	for buffer := make([]byte, 1<<20); ; runtime.Gosched() {
		for stack := range strings.SplitSeq(string(buffer[:runtime.Stack(buffer, true)]), "\n\n") {
			if strings.Contains(stack, "[sync.Mutex.Lock") && strings.Contains(stack, function) {
				return
			}
		}
	}
}
