package meshwhy

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/diagnose/why"
)

// podFacts has the parts of a healthy pod's facts, for a case to change.
type podFacts struct {
	why.Facts
	agent    *adminv1.InspectedAgent
	policies *adminv1.AgentPolicies
}

func healthyPod() *podFacts {
	const id = "spiffe://example.org/ns/foo/sa/web"
	now := timestamppb.Now()
	svids := []*adminv1.InspectedCertificate{{
		SpiffeId: id, Serial: []byte{2}, Issued: now, NotAfter: timestamppb.New(now.AsTime().Add(time.Hour)),
		Via: why.KindNode, Acknowledged: true,
	}}
	s := &podFacts{
		policies: &adminv1.AgentPolicies{Known: true, Confirmed: true, Generation: 7, Proxies: 1, Acknowledged: 7},
	}
	s.agent = &adminv1.InspectedAgent{Kind: why.KindNode, PolicyGeneration: 7, Report: &adminv1.AgentReport{
		Time: now, Policies: s.policies, Identities: []*adminv1.AgentIdentity{{Svid: svids[0], BundleGeneration: 3}},
		Consumers: []*adminv1.AgentConsumer{{Connected: true, Svids: svids, HasRoots: true, BundleGeneration: 3}},
	}}
	s.Request = &adminv1.InspectWorkloadRequest{Namespace: "foo", Pod: "web-1"}
	s.Answers = []*adminv1.InspectWorkloadResponse{{
		Replica: "a", Time: now, SpiffeId: id, BundleGeneration: 3, Agents: []*adminv1.InspectedAgent{s.agent},
		Issued: svids, Pod: &adminv1.InspectedPod{Watched: true, Found: true, InWatch: true, Live: true, Node: "n1"},
	}}
	return s
}

func isProblem(c why.Check) bool { return c.Status == why.Problem }

func TestDiagnose(t *testing.T) {
	for _, c := range []struct {
		name    string
		change  func(*podFacts)
		verdict why.Verdict
		want    string // in the summary, or in "STATUS NAME: TEXT; FIX" of a check
	}{
		{"healthy", func(*podFacts) {}, why.Healthy, "server, agent and proxy have generation 7"},
		{"no policies", func(s *podFacts) { s.policies.Known = false }, why.Unhealthy, "deny all traffic"},
		{"agent has old policies", func(s *podFacts) { s.agent.PolicyGeneration = 8 }, why.Unhealthy, "8, but the agent has 7"},
		{"proxy has old policies", func(s *podFacts) { s.policies.Acknowledged = 6 }, why.Unhealthy, "acknowledged only 6"},
		{"server has no policies", func(s *podFacts) { s.agent.PolicyGeneration = 0 }, why.Incomplete, "unknown policies"},
		{"policy NACK", func(s *podFacts) { s.policies.Rejections = []*adminv1.ProxyRejection{{By: "envoy", Message: "regex"}} },
			why.Unhealthy, "envoy rejected the policies: regex"},
	} {
		s := healthyPod()
		c.change(s)
		r := why.Diagnose(s.Facts, []why.Extension{Extension{}})
		lines := []string{r.Summary}
		for _, x := range r.Checks {
			lines = append(lines, string(x.Status)+" "+x.Name+": "+x.Text+"; "+x.Fix)
		}
		all := strings.Join(lines, "\n")
		if r.Verdict != c.verdict || !strings.Contains(all, c.want) || strings.Contains(all, "%!") {
			t.Errorf("%s: verdict %s; want %s and %q in\n%s", c.name, r.Verdict, c.verdict, c.want, all)
		}
		if strings.Contains(r.Summary, "agree") != (r.Verdict == why.Healthy) {
			t.Errorf("%s: verdict %s with summary %q", c.name, r.Verdict, r.Summary)
		}
		if slices.ContainsFunc(r.Checks, func(x why.Check) bool { return isProblem(x) && x.Fix == "" }) {
			t.Errorf("%s: a problem does not say what to do:\n%s", c.name, all)
		}
	}
}
