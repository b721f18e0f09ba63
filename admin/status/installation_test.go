package status

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
)

// healthyPair returns the answers of two replicas. The agent of the only node is connected to the second.
func healthyPair() []*Answer {
	now := time.Now()
	var all []*Answer
	for _, name := range []string{"a", "b"} {
		store := &health.Store{Replica: name, Confirmed: &now, Replicas: []health.Replica{
			{Name: "a", Own: name == "a", Seen: &now}, {Name: "b", Own: name == "b", Seen: &now},
			{Name: "dead", DeclaredDead: &now},
		}}
		all = append(all, &Answer{
			State: &health.State{Time: now, Running: true, Started: new(now.Add(-time.Hour)), Store: store},
			Agents: &adminv1.SurveyAgentsResponse{Expected: []*adminv1.ExpectedAgent{
				{Key: "n", Name: "node n", Node: true, AgentPod: "x/agent", AbsentFor: durationpb.New(time.Hour)},
			}},
		})
	}
	all[1].Agents.Agents = []*adminv1.SurveyedAgent{{Key: "n", Name: "node n", Host: "10.0.0.1"}}
	return all
}

func TestAssess(t *testing.T) {
	type twoReplicas struct {
		a, b     *Answer
		agent    *adminv1.SurveyedAgent
		failures []error
	}
	leave := func(w *twoReplicas) { w.b.Agents.Agents = nil }
	justLeft := func(w *twoReplicas) { leave(w); w.b.Agents.Expected[0].AbsentFor = durationpb.New(time.Second) }
	reject := func(w *twoReplicas, count uint64, ago time.Duration) {
		w.a.Agents.Rejecting = []*adminv1.RejectingClient{
			{Host: "10.0.0.1", Count: count, SinceLast: durationpb.New(ago)},
		}
	}
	silent := func(w *twoReplicas, d time.Duration) { w.a.State.Store.Replicas[1].Seen = new(w.a.State.Time.Add(-d)) }
	pending := func(w *twoReplicas, d time.Duration) {
		w.failures = []error{errors.Join(&client.PodError{Err: errors.New("Pending"), Created: w.a.State.Time.Add(-d)})}
	}
	each := func(w *twoReplicas, change func(*adminv1.ExpectedAgent)) {
		change(w.a.Agents.Expected[0])
		change(w.b.Agents.Expected[0])
	}
	for _, c := range []struct {
		name              string
		change            func(*twoReplicas)
		connected         int
		findings, unknown string
	}{
		{"healthy", func(*twoReplicas) {}, 1, "", ""},
		{"agent at both replicas", func(w *twoReplicas) { w.a.Agents.Agents = w.b.Agents.Agents }, 1, "", ""},
		{"agent moving", justLeft, 0, "", "may be starting: node n"},
		{"agent gone", leave, 0, "critical node.no-agent", ""},
		{"agent gone while a replica restarts", func(w *twoReplicas) { justLeft(w); w.b.State.Started = &w.b.State.Time },
			0, "critical node.no-agent", "replica b started only 0 s ago"},
		{"agent returning to a restarted replica", func(w *twoReplicas) {
			justLeft(w)
			w.b.State.Started = &w.b.State.Time
			w.b.Agents.Returning = []*adminv1.SurveyedAgent{{Key: "n"}}
		}, 0, "", "may be starting: node n"},
		{"no agent pod", func(w *twoReplicas) { leave(w); each(w, func(e *adminv1.ExpectedAgent) { e.AgentPod = "" }) },
			0, "warning node.no-agent", ""},
		{"sidecar gone", func(w *twoReplicas) {
			leave(w)
			each(w, func(e *adminv1.ExpectedAgent) {
				e.AgentPod = ""
				e.Node = false
			})
		}, 0, "warning agent.disconnected", ""},
		{"handshakes rejected", func(w *twoReplicas) { justLeft(w); reject(w, 3, 0) },
			0, "warning agent.rejects-ca, critical node.no-agent", ""},
		{"one handshake rejected", func(w *twoReplicas) { reject(w, 1, 0) }, 1, "", ""},
		{"recovered from rejecting", func(w *twoReplicas) { reject(w, 9, 20*time.Second) }, 1, "", ""},
		{"update deferred", func(w *twoReplicas) { w.agent.Rejection = "unfit" }, 1, "", "unfit"},
		{"update rejected", func(w *twoReplicas) {
			w.agent.Rejection = "x"
			w.agent.RejectingFor = durationpb.New(time.Minute)
		}, 1, "warning agent.rejects-ca", ""},
		{"renewal overdue", func(w *twoReplicas) { w.agent.Failure = "x" }, 1, "warning agent.failing", ""},
		{"SVID expired", func(w *twoReplicas) {
			w.agent.Failure = "x"
			w.agent.WithoutSvid = true
		},
			1, "critical agent.failing", ""},
		{"mistyped annotation", func(w *twoReplicas) {
			w.agent.Misannotated = []string{"pod x/y: why"}
			w.agent.Failure = w.agent.Misannotated[0]
		}, 1, "warning pod.annotation", ""},
		{"mistyped annotation beside a failure", func(w *twoReplicas) {
			w.agent.Misannotated = []string{"pod x/y: why"}
			w.agent.Failure = "x"
			w.agent.WithoutSvid = true
		}, 1, "critical agent.failing, warning pod.annotation", ""},
		{"mixed releases", func(w *twoReplicas) {
			w.a.State.Release = "devel"
			w.b.State.Release = "0.9.0"
			w.agent.Release = "devel"
		}, 1, "", ""},
		{"replica not asked", func(w *twoReplicas) { w.b = nil }, 0, "", "replica b, which last reported 0 s ago"},
		{"replica restarting", func(w *twoReplicas) {
			w.b = nil
			w.failures = []error{errors.New("refused")}
		}, 0, "", "may be restarting: refused"},
		{"server never registered", func(w *twoReplicas) { w.failures = []error{errors.New("refused")} },
			1, "warning replica.unregistered", ""},
		{"server not registered during an installation", func(w *twoReplicas) {
			w.failures = []error{errors.New("refused")}
			w.b.State.Started = new(w.b.State.Time.Add(-9 * time.Minute))
		}, 1, "", "may be restarting: refused"},
		{"new pod", func(w *twoReplicas) { pending(w, 9*time.Minute) }, 1, "", "may be restarting: Pending"},
		{"pod never started", func(w *twoReplicas) { pending(w, 10*time.Minute) }, 1, "warning replica.unregistered", ""},
		{"replica silent behind the relay", func(w *twoReplicas) { w.b = nil; silent(w, 80*time.Second) },
			0, "warning replica.unreachable", "last reported 1 min 20 s ago"},
		{"replica gone", func(w *twoReplicas) { w.b = nil; silent(w, time.Hour) }, 0, "", "last reported 1 h"},
		{"replica cut off", func(w *twoReplicas) {
			w.b = nil
			silent(w, 80*time.Second)
			w.failures = []error{errors.New("timeout")}
		},
			0, "warning replica.unreachable", "not seen at the replicas that reported theirs: node n"},
		{"the survey of agents fails", func(w *twoReplicas) {
			w.b.Agents = nil
			w.b.AgentsErr = errors.New("overloaded")
			w.b.State.CRLs = &health.CRLs{Agents: 1}
		}, 1, "", "agents of replica b: overloaded"},
		{"no pod watch", func(w *twoReplicas) {
			w.a.Agents.UnsyncedClusters = []string{"k"}
			w.b.Agents.UnsyncedClusters = []string{"k"}
		}, 1, "", "nodes of cluster k"},
	} {
		pair := healthyPair()
		w := &twoReplicas{a: pair[0], b: pair[1], agent: pair[1].Agents.Agents[0]}
		if c.change(w); w.b == nil {
			pair = pair[:1]
		}
		in := Assess(pair, w.failures)
		var found []string
		for _, f := range in.Findings {
			found = append(found, string(f.Severity)+" "+f.ID)
		}
		unknown := strings.Join(in.Unknown, "\n")
		if strings.Join(found, ", ") != c.findings || in.Agents.Connected != c.connected || len(in.Replicas) != 2 ||
			!strings.Contains(unknown, c.unknown) || (unknown == "") != (c.unknown == "") {
			t.Errorf("%s: %+v", c.name, in)
		}
	}
}

func TestMergeFindings(t *testing.T) {
	late := func(problem string) health.Finding { return health.Finding{ID: "late", Problem: problem} }
	var got []string
	answers := healthyPair()
	answers[0].Findings = []health.Finding{late("at 10.0.0.1"), late("again"), {ID: "own", Problem: "fails"}}
	answers[1].Findings = []health.Finding{late("at 10.0.0.2"), late("again")}
	for _, f := range mergeFindings(answers) {
		got = append(got, f.Problem)
	}
	const want = "at 10.0.0.1 (reported by a); again (reported by a, b); at 10.0.0.2 (reported by b)|fails (reported by a)"
	if strings.Join(got, "|") != want {
		t.Errorf("got %q", got)
	}
}
