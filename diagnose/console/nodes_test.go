package console

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/diagnose/console/consoletest"
)

var agentKeys = []string{"vm", "at-a", "at-b", "one", "two", "moving", "on"}

// surveyOf returns a survey that serves as both the full one and the summary. Only the keys in agentKeys may occur.
func surveyOf(nodes ...*adminv1.SurveyedNode) *adminv1.SurveyAgentsResponse {
	survey := &adminv1.SurveyAgentsResponse{Summary: &adminv1.AgentSummary{Nodes: nodes}}
	for _, n := range nodes {
		for _, key := range agentKeys {
			if slices.Contains(slices.Concat(n.Agents, n.Sidecars), fingerprints(key)[0]) {
				survey.Agents = append(survey.Agents, &adminv1.SurveyedAgent{Key: key, Host: "10.0.0.1", Release: "9.1.0"})
			}
		}
	}
	for _, name := range []string{"at-a", "at-b", "down"} {
		survey.Expected = append(survey.Expected, &adminv1.ExpectedAgent{Key: name, Name: "node " + name, Node: true,
			NodeName: name, AgentPod: "system/agent-" + name, AbsentFor: durationpb.New(time.Hour)})
	}
	return survey
}

func fingerprints(keys ...string) (all []uint64) {
	for _, key := range keys {
		all = append(all, paging.Fingerprint([]byte(key)))
	}
	return all
}

func TestNodesAreJoinedAcrossReplicas(t *testing.T) {
	a := &fakeReplica{Name: "a", Live: "a b", survey: surveyOf(
		&adminv1.SurveyedNode{Name: "at-a", Agents: fingerprints("at-a"), Releases: map[string]uint32{"9.1.0": 1}},
		&adminv1.SurveyedNode{Name: "shared", Sidecars: fingerprints("one", "moving"),
			Releases: map[string]uint32{"9.1.0": 1, "devel": 1}},
		&adminv1.SurveyedNode{Name: "<b>vm", Machine: true, Agents: fingerprints("vm")})}
	a.survey.Agents[3] = &adminv1.SurveyedAgent{Key: "vm", Name: "machine <b>vm", Failure: "<b>denied"}
	a.survey.Rejecting = []*adminv1.RejectingClient{{Host: "10.0.0.1", Count: 9, SinceLast: durationpb.New(time.Minute)}}
	b := &fakeReplica{Name: "b", Live: "a b", survey: surveyOf(
		&adminv1.SurveyedNode{Name: "at-b", Agents: fingerprints("at-b"), Pending: 1},
		&adminv1.SurveyedNode{Name: "shared", Sidecars: fingerprints("moving", "two")})}
	check := func(body, want string) {
		t.Helper()
		var got []string
		for _, row := range strings.Split(body, `<th scope="row"`)[1:] {
			got = append(got, consoletest.Matches(`>([^<]+)</a>`, row)[0]+" "+consoletest.Matches(`class="badge[^>]*>(\w+)`, row)[0])
		}
		if strings.Join(got, ", ") != want || strings.Contains(body, "<b>") {
			t.Errorf("the nodes are %q; want %s:\n%s", got, want, body)
		}
	}
	get := browse(t, a.serve(t), b.serve(t))
	check(get("nodes", "3 sidecars", "a, b", "connected to no replica: node down", "&lt;b&gt;denied"),
		"down critical, <b>vm warning, at-b updating, at-a healthy, shared healthy")
	check(get("nodes?q=Machine"), "<b>vm warning")
	check(get("nodes?q=9.1.0", ">9.1.0</td>", "9.1.0 (1), devel (1)"), "at-a healthy, shared healthy")
	get("authority", `"Release">9.1.0<`)
	if body := get("", `<a href="./nodes">6</a>`, "<strong>1 node</strong>"); strings.Contains(body, "10.0.0.1") {
		t.Error("a host whose agent has connected since is reported as rejecting the server")
	}

	// Without b's agents, none is known to be missing, and b may have more sidecars.
	const partial = "<b>vm warning, at-b unknown, down unknown, shared unknown, at-a healthy"
	check(browse(t, a.serve(t), "gone")("nodes", "missing: b."), partial)
	failing := &fakeReplica{Name: "b", Live: "a b"}
	check(browse(t, a.serve(t), failing.serve(t))("nodes", "lacks the nodes of replica b"), partial)
	if body := browse(t, failing.serve(t))("nodes", "No node was reported"); strings.Contains(body, "healthy") {
		t.Error(body)
	}
}

func (r *fakeReplica) ListMachines(
	context.Context, *adminv1.ListMachinesRequest,
) (*adminv1.ListMachinesResponse, error) {
	return &adminv1.ListMachinesResponse{Machines: r.machines}, nil
}

func TestAMachineIsOfflineOnlyIfNoReplicaHasIt(t *testing.T) {
	seen := func(age time.Duration) []*adminv1.EnrolledMachine {
		return []*adminv1.EnrolledMachine{{Name: "off", LastSeen: timestamppb.New(time.Now().Add(-age))}, {Name: "on"}}
	}
	a := &fakeReplica{Name: "a", Live: "a b", machines: seen(3 * time.Hour), survey: surveyOf(
		&adminv1.SurveyedNode{Cluster: csr.MachineCluster, Name: "on", Machine: true, Agents: fingerprints("on")})}
	b := &fakeReplica{Name: "b", Live: "a b", machines: seen(20 * day), survey: surveyOf()}
	browse(t, a.serve(t), b.serve(t))("nodes?q=offline", "1–1 of 1", "1 machine is offline", "last seen 3 h")
	if body := browse(t, b.serve(t), "gone")("nodes?q=machine", "1–2 of 2"); strings.Contains(body, "offline") {
		t.Errorf("a machine is offline, although a replica was not asked:\n%s", body)
	}
}
