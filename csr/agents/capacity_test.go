package agents

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestNearLimitsNamesTheFullestAgent(t *testing.T) {
	h, dial := start(t)
	for id, used := range map[string]int64{"a": 75, "b": 90, "c": 10} {
		send(t, dial(id), &chanceryv1.SyncRequest{NearLimits: []*chanceryv1.Capacity{
			{Name: "memory_bytes", Used: used, Limit: 100, Agent: "forged"}, {Name: "Not\na name", Used: 1, Limit: 1},
		}})
	}
	want := &chanceryv1.Capacity{Name: "memory_bytes", Used: 90, Limit: 100, Agent: "b at 192.0.2.1:1", Agents: 2}
	until(t, "the reports", func() bool { all := h.NearLimits(); return len(all) == 1 && proto.Equal(all[0], want) })
}

func TestFullCRLsGoOnlyToAgentsThatAsk(t *testing.T) {
	short := &chanceryv1.SyncUpdate{Crls: [][]byte{{1}}, Issuers: [][]byte{{2}}}
	full := proto.CloneOf(short)
	full.FullCrls = [][]byte{{3}, {4}}
	shared, _ := proto.Marshal(full)
	for asks, want := range map[bool]*chanceryv1.SyncUpdate{false: short, true: full} {
		got := new(chanceryv1.SyncUpdate)
		err := proto.Unmarshal((&stream{fullCRLs: asks}).readable(shared).Materialize(), got)
		if err != nil || !proto.Equal(got, want) {
			t.Errorf("asks %v: got %v, %v", asks, got, err)
		}
	}
}
