package fleet

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

func TestPackedPathsExpandOnlySoFar(t *testing.T) {
	var paths []string
	for i := range 2000 {
		paths = append(paths, fmt.Sprintf("/machine/%s/%d", strings.Repeat("a", 200), i))
	}
	packed := packPaths(paths)
	if got, err := unpackPaths(packed); err != nil || got != strings.Join(paths, "\n") {
		t.Errorf("a very regular list is not read back: %v", err)
	}
	if _, err := unpackPaths(bytes.TrimRight(packed, "\x00")); err == nil {
		t.Error("a list that expands without a limit is accepted")
	}
}

func TestOnlyTheValidPartOfAnInventoryIsTaken(t *testing.T) {
	data, _ := json.Marshal(document.Inventory{Peers: "a.example \x1b[2J b.example", Machines: []byte("not packed")})
	want := document.Inventory{Reported: true, Peers: "a.example b.example", Omitted: true}
	got := parseInventory(data, document.Inventory{})
	if !got.Equal(want) || !parseInventory(nil, got).Equal(want) || parseInventory([]byte("{"), got).Reported {
		t.Errorf("got %+v", got)
	}
	lists := []machineList{
		{"east", packPaths([]string{"/a", "/b\x1b", "/c", "/c"})}, {"west", packPaths([]string{"/a", "/b\x1b"})},
	}
	if shared := sharedPaths(lists); len(shared) != 1 || shared[0] != "/a (east, west)" {
		t.Errorf("shared: %q", shared)
	}
}

func TestMachineIDsTakeOnlyTheirShareOfTheDocument(t *testing.T) {
	s := &document.DomainState{Downstream: []document.DownstreamServer{{Cluster: "east"}, {Cluster: "west"}}}
	r := &received{inventory: document.Inventory{Reported: true, Machines: packPaths([]string{"/" + rand.Text()})}}
	limit := int64(len(r.inventory.Machines)) * 12
	for _, name := range []string{"east", "west"} {
		if k := (key{cluster: name}); !recordInventory(s, k, r, limit) || recordInventory(s, k, r, limit) {
			t.Errorf("the inventory of %s must cause exactly one write", name)
		}
	}
	east := s.Downstream[0].Inventory
	west := s.Downstream[1].Inventory
	if east.Omitted || !west.Omitted || west.Machines != nil {
		t.Errorf("east has %+v, and west %+v", east, west)
	}
}

func TestOnlyARecordThatNoLongerMattersIsObsolete(t *testing.T) {
	now := time.Now()
	long := now.Add(-keepExpired - time.Hour)
	lately := now.Add(-2 * keepForgotten)
	joined := &document.DownstreamJoin{Pin: "pin"}
	unused := &document.DownstreamJoin{Expires: long}
	type record = document.DownstreamServer
	for name, c := range map[string]struct {
		x    record
		want bool
	}{
		"forgotten":                   {record{Join: joined, Forgotten: long, Until: lately}, true},
		"forgotten, issuer valid":     {record{Join: joined, Forgotten: long, Until: now}, false},
		"just forgotten":              {record{Join: joined, Forgotten: now, Until: long}, false},
		"forgotten before joining":    {record{Join: unused, Forgotten: lately}, true},
		"forgotten service account":   {record{Forgotten: long, Until: long}, false},
		"joined, and may return":      {record{Join: joined, Until: long}, false},
		"expired token":               {record{Join: unused}, true},
		"silent service account":      {record{Until: long}, true},
		"the same, with an exclusion": {record{Until: long, JWTKeys: document.Separate}, false},
	} {
		if got := obsolete(&c.x, now); got != c.want {
			t.Errorf("%s: obsolete is %t", name, got)
		}
	}
}
