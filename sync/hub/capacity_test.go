package hub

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
