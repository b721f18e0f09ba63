package agents

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/feed"
)

func TestMeshSpansUpdates(t *testing.T) {
	var table feed.Table[[]byte]
	s := meshType{table: &table}.open(new(stream), func() {})
	defer s.Close()
	next := func() (out string) {
		u := new(chanceryv1.SyncUpdate)
		if err := proto.Unmarshal(s.Parts().Materialize(), u); err != nil {
			t.Fatal(err)
		}
		for _, c := range u.GetMesh() {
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
	s.subscribe(&chanceryv1.SyncRequest{Mesh: true})
	expect() // an empty list would remove what another server sent
	large := bytes.Repeat([]byte("x"), 3<<20)
	table.Apply(map[string][]byte{"a": large, "b": large}, nil)
	expect("[3", "3]")
	table.Apply(nil, []string{"a"})
	expect("0]")
}

func TestMachinesOutsideTheMeshGetNoMeshTable(t *testing.T) {
	var table feed.Table[[]byte]
	table.Apply(map[string][]byte{"bank/ledger": []byte("{}")}, nil)
	for machine, want := range map[string]bool{"": true, "ci": false} {
		s := meshType{table: &table}.open(&stream{origin: Origin{Machine: machine}}, func() {})
		s.subscribe(&chanceryv1.SyncRequest{Mesh: true})
		if got := bytes.Contains(s.Parts().Materialize(), []byte("bank/ledger")); got != want {
			t.Errorf("machine %q got the table: %v; want %v", machine, got, want)
		}
		s.Close()
	}
}

func TestPodsGoOnlyToAgentsOfTheirClusterThatAsk(t *testing.T) {
	for pods, want := range map[bool]string{
		false: `shop/cart={}`,
		true:  `node={"node":"a"} pod:10.1.0.1={} pod:fd00::1@east={} shop/cart={} zone:a={}`,
	} {
		var table feed.Table[[]byte]
		value := []byte("{}")
		table.Apply(map[string][]byte{
			"shop/cart": value, "pod:10.1.0.1": value, "pod:fd00::1@east": value, "pod:10.1.0.2@west": value,
			"zone:a": value, "zone:b": value,
		}, nil)
		s := meshType{table: &table}.open(&stream{origin: Origin{Cluster: "east", Node: "a"}}, func() {})
		defer s.Close()
		s.subscribe(&chanceryv1.SyncRequest{Mesh: true, MeshPods: pods})
		u := new(chanceryv1.SyncUpdate)
		if err := proto.Unmarshal(s.Parts().Materialize(), u); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, c := range u.GetMesh() {
			if c.GetKey() != "" {
				got = append(got, c.GetKey()+"="+string(c.GetValue()))
			}
		}
		if slices.Sort(got); strings.Join(got, " ") != want {
			t.Errorf("with pods %v: sent %q; want %s", pods, got, want)
		}
		table.Apply(nil, []string{"pod:10.1.0.1"})
		if sent := len(s.Parts()) > 0; sent != pods {
			t.Errorf("with pods %v: a pod's removal caused an update: %v", pods, sent)
		}
	}
}
