package consumers

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/trust/verifiers"
)

func TestNoProbeHidesAStaleReader(t *testing.T) {
	table, _ := open(t, t.TempDir())
	s := firstWriter().start(t, table)
	const proof = syncwire.KeepsOldRoots + ": listener 127.0.0.1:443 has refused the new chain"
	const guess = syncwire.MayKeepOldRoots
	s.Feeds(&delivery.AcknowledgeRequest{SpiffeId: "spiffe://a.example/web", Unconfirmed: guess})
	for unproven, want := range map[string]string{"": guess, "the port is closed": guess, proof: proof} {
		table.SetProbed(map[Listeners]string{{PodUID: "pod", Path: "web"}: unproven})
		if got := table.State(1).Details[0].Assurance; got != "delivered: "+want {
			t.Errorf("with the probe's result %q: got %q", unproven, got)
		}
	}
}

func TestAGuessedProgramDoesNotReplaceADeclaredOne(t *testing.T) {
	table, _ := open(t, t.TempDir())
	s := firstWriter().start(t, table)
	for _, step := range [][2]string{
		{"grpc-java", "grpc-java"}, {"", "grpc-java"}, {"java-spiffe", "java-spiffe"}, {"grpc-java", "java-spiffe"},
	} {
		s.SetVerifier(verifiers.Parse(step[0]))
		if got := table.State(1).Details[0].Verifier; got != step[1] {
			t.Errorf("after %q: got %q, want %q", step[0], got, step[1])
		}
	}
}

func TestAProxyAcknowledgesOverSDS(t *testing.T) {
	table, _ := open(t, t.TempDir())
	hand(t, table.Join(Process{1000, 0, 1}, "", "sds"), svid("default", "v1", time.Hour))
	if got := table.State(1).Details[0].Assurance; got != syncwire.AcknowledgedByProxy {
		t.Errorf("got %q", got)
	}
}

func TestJavaIsKnownAfterARestartBeforeItReconnects(t *testing.T) {
	for program, want := range map[string]string{"java-spiffe/0.8": "java-spiffe/0.8", "grpc-java": "grpc-java", "go": ""} {
		table, _ := open(t, t.TempDir())
		s := table.Join(Process{1000, 0, 1}, "", "workload_x509_svid")
		s.SetVerifier(verifiers.Parse(program))
		hand(t, s, svid("x509:spiffe://a.example/web", "v1", time.Hour))
		table, _ = table.again(t)
		if got := table.State(1).Details[0].Verifier; got != want {
			t.Errorf("%s: got %q, want %q", program, got, want)
		}
	}
}

func TestOnlyAConnectedProxyThatNamesItsDomainIsMarked(t *testing.T) {
	for context, want := range map[string]bool{"ROOTCA": false, "ALL": false, "spiffe://example.org": true} {
		table, _ := open(t, t.TempDir())
		s := table.Join(Process{1000, 0, 1}, "", "sds")
		hand(t, s, svid("spiffe://example.org/web", "v1", time.Hour))
		s.See(acked("spiffe://example.org/web", "v1", context, 1))
		if d := table.State(1).Details[0]; d.OneDomain != want || d.Narrowed {
			t.Errorf("%s: %+v", context, d)
		}
		s.Leave()
		if table.State(1).Details[0].OneDomain {
			t.Errorf("%s: it is marked after it has left", context)
		}
	}
}

// An admin may revoke the serial that `chancery why` shows for a writer.
func TestAWriterShowsOnlyTheSVIDThatItUses(t *testing.T) {
	table, _ := open(t, t.TempDir())
	s := table.Join(Process{1000, 0, 1}, "", "workload_x509_svid")
	db := svid("spiffe://a.example/db", "v2", time.Hour)
	db.Serial = "db"
	hand(t, s, svid("spiffe://a.example/web", "v1", time.Hour), db)
	s.Feeds(&delivery.AcknowledgeRequest{SpiffeId: "spiffe://a.example/db"})
	if got := table.Consumers("")[0].SVIDs; len(got) != 1 || got[0].Serial != "db" {
		t.Errorf("got %+v", got)
	}
}
