package status

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/ca/retention/usage"
	"github.com/chancery-project/chancery/health"
)

// largeReport is a healthy installation with something for every row of the verbose summary.
func largeReport() *Report {
	now := time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)
	certificate := func(kind, id string, inUse bool, left time.Duration) health.Certificate {
		return health.Certificate{
			Kind: kind, ID: strings.Repeat(id, 40), InUse: inUse, NotAfter: now.Add(left), SecondsLeft: int64(left.Seconds()),
		}
	}
	r := NewReport(nil)
	r.CA = &health.State{
		Time: now, Running: true, Started: &now, TrustDomain: "cluster.local",
		Certs: []health.Certificate{
			certificate("root", "0", false, time.Hour), certificate("root", "a", true, 365*24*time.Hour),
			certificate("intermediate", "b", true, 90*24*time.Hour), certificate("issuer", "c", true, 36*time.Hour),
		},
		Requests: &health.Requests{Issued: health.Count{Hour: 900}, Refused: health.Count{Hour: 2}},
		Store:    &health.Store{Replica: "ca-0", Replicas: []health.Replica{{Name: "ca-0"}, {Name: "ca-1"}}},
		Clusters: []health.Cluster{{Name: "east"}, {Name: "west"}}, Policies: &health.Policies{Objects: 1},
		Federation: []health.Federated{{TrustDomain: "b.example", Since: &now, Roots: 1}},
		Storage:    &usage.Status{Retention: "168h0m0s", Disks: []usage.Disk{{Path: "/d", FreeBytes: 73498 << 20}}},
	}
	r.Installation = &status.Installation{
		Replicas: []status.ReplicaSummary{{Name: "ca-0", Answered: true}, {Name: "ca-1", Answered: true}},
		Agents:   status.AgentSummary{Connected: 3, UpToDate: 3, Complete: true, Nodes: 3, NodesConnected: 3},
		Presence: map[string]status.Presence{
			"nodes": {Answering: 3, Expected: 3}, "machines": {Answering: 1, Expected: 2}, "peers": {Answering: 1, Expected: 1},
		},
		Releases: status.Releases{
			Servers: status.ReleaseCounts{"0.9.0": 2}, Agents: status.ReleaseCounts{"0.9.0": 2, "devel": 1},
		},
		AbsentMachines: []status.AbsentMachine{{Name: "ci-7", LastSeen: now, Transient: true}},
	}
	return r
}

func TestHealthyStatusFitsInTwelveLines(t *testing.T) {
	var out strings.Builder
	largeReport().printBrief(&out)
	const want = `No problems found.

replicas         2 of 2 answered, 2 ready; release 0.9.0
trust domain     cluster.local
root             aaaaaaaaaaaa, expires 2027-11-30T12:00:00Z, 365 d left
issuer           cccccccccccc, expires 2026-12-02T00:00:00Z, 1 d 12 h left
rotation         none in progress
agents           3 connected, 3 with the latest roots and CRLs; release 0.9.0 (2), devel (1)
nodes            3 of 3 connected
machines         1 of 2 connected
federated peers  1 of 1 answered
requests         900 issued and 2 refused since the start 0 s ago
`
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}

func TestBriefStatusShowsEveryProblem(t *testing.T) {
	r := largeReport()
	r.CA.Certs[3].SecondsLeft = -1
	r.Findings = []health.Finding{health.Found("key.failed", health.Critical, "key", "cannot sign")}
	r.Unknown = []string{"the nodes of cluster west"}
	var out strings.Builder
	r.printBrief(&out)
	for _, want := range []string{
		"critical  key.failed  key cannot sign\n", "/blob/main/docs/security/keys.md", "unknown   the nodes of cluster west\n",
		"cccccccccccc, EXPIRED 2026-",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in\n%s", want, &out)
		}
	}
}

func TestVerboseStatusUsesSingularsAndUnits(t *testing.T) {
	var out strings.Builder
	largeReport().PrintSummary(&out)
	for _, want := range []string{"b.example, 1 root, ", " 1 object, ", "retention    7 d\n", "/d, 71.8 GiB free",
		"absent machine   ci-7, last seen 2026-11-30T12:00:00Z, may come and go\n"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in\n%s", want, &out)
		}
	}
}
