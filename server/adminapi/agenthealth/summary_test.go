package agenthealth

import (
	"testing"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/adminv1"
)

func TestSummaryNamesTheNodesOfMissingAgents(t *testing.T) {
	s := withoutAgents()
	s.clusters["k"] = &oneNode{"x/agent"}
	s.sidecars["pod 01"] = &expected{cluster: "k", node: "b", pod: "\x01", id: "spiffe://td/ns/x/sa/y"}
	r, err := s.SurveyAgents(t.Context(), &adminv1.SurveyAgentsRequest{Summarize: true})
	if err != nil || r.GetSummary() == nil || len(r.GetExpected()) != 2 ||
		r.Expected[0].NodeName != "a" || r.Expected[1].NodeName != "b" || r.Expected[1].Cluster != "k" {
		t.Fatal(r, err)
	}
	sum := &adminv1.AgentSummary{Keys: []uint64{paging.Fingerprint([]byte("pod 01"))}}
	if !isConnected(sum, "pod 01") || isConnected(sum, "pod 02") || isConnected(nil, "pod 01") {
		t.Error("a summary is not searched by the fingerprint of a key")
	}
}
