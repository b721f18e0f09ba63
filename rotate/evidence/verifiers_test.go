package evidence_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// running returns the report of an agent with one consumer of each program.
func running(n int, generation uint64, programs ...string) *chanceryv1.ConsumersState {
	m := reportOf(testAgent{number: n, generation: generation}, oldIssuer)
	m.Verifier = "go/1.27"
	for i, p := range programs {
		m.Details = append(m.Details, &chanceryv1.ReportedConsumer{
			Name: fmt.Sprintf("pod foo/p%d-%d, pid 1", n, i), Generation: generation, Connected: true, Verifier: p,
		})
	}
	return m
}

// expectPrograms checks a census, apart from the servers and agents.
func expectPrograms(t *testing.T, when string, all []statusrecord.VerifierCount, want string) {
	t.Helper()
	var got []string
	for _, c := range all {
		if c.Verifier != verifiers.Self().Class().ID() && c.Verifier != "go/1.27" {
			got = append(got, fmt.Sprintf("%s=%d", c.Verifier, c.Count))
		}
	}
	if len(all) == 0 || strings.Join(got, " ") != want {
		t.Errorf("%s: %+v; want %q", when, all, want)
	}
}

func TestCensusOfPrograms(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		file := filepath.Join(t.TempDir(), "consumers")
		saved := func(c *evidence.Config) {
			c.File = file
			c.Sealer = w.sealer
		}
		a := w.start("a", saved)
		b := w.start("b")
		a.acknowledge(1, document.Goal{})
		m := running(1, 1, "envoy/1.36.4", "envoy/1.36.2", "envoy/1.38", "nginx/1.0")
		m.Omitted = 2
		a.report(a.openAgent(1), m)
		a.report(a.openAgent(2), reportOf(testAgent{number: 2, generation: 1}, oldIssuer)) // it names no program
		sidecar := pod(3)
		ztunnel := pod(4)
		linkerd := pod(5)
		sidecar.API = "istio"
		ztunnel.API = "istio"
		ztunnel.Exact = true
		linkerd.FixedRoots = true
		for _, c := range []evidence.Client{sidecar, ztunnel, linkerd, pod(6)} {
			a.Recorder.ToClient(c, leaf(oldIssuer, 1, time.Hour))
		}
		const want = "=5 envoy/1.36=2 envoy/1.37=1 istio=1 linkerd=1 ztunnel=1"
		expectPrograms(t, "at once", a.Programs.Verifiers(time.Now()), want)
		sleep(30 * time.Second)
		seen := b.statusRecords.Others()[0].Evidence
		expectPrograms(t, "at another replica", seen.Verifiers, want)
		if names := seen.Verifiers[1].Names; !slices.Equal(names, []string{"pod foo/p1-0, pid 1"}) || seen.Sample != nil {
			t.Errorf("Envoy 1.36 is named as %q, and the sample is %+v", names, seen.Sample)
		}
		unfit, _ := a.Programs.Unfit(verifiers.RSAPSS, time.Now(), 100)
		if text := fmt.Sprint(unfit); len(unfit) != 5 || !strings.Contains(text, "Linkerd's proxy rejects RSA-PSS") ||
			!strings.Contains(text, "p1-3, pid 1: an unknown program is not known to accept RSA-PSS") {
			t.Errorf("not known to accept RSA-PSS: %s", text)
		}

		a.stop()
		a = w.start("a", saved)
		expectPrograms(t, "after a restart", a.Programs.Verifiers(time.Now()), want)
		sleep(time.Hour)
		expectPrograms(t, "after their certificates have expired", a.Programs.Verifiers(time.Now()), "")
	})
}

// An agent that has moved counts as it last reported, until the replica that it moved to has heard from it.
func TestCensusFollowsAnAgentToAnotherReplica(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		a := w.start("a")
		b := w.start("b")
		s := a.openAgent(1)
		a.report(s, running(1, 1, "envoy/1.36"))
		s.Close()
		a.acknowledge(2, trustNewBundle)
		b.acknowledge(2, trustNewBundle)
		sleep(30 * time.Second)
		expectPrograms(t, "while it is away", a.stored().Verifiers, "envoy/1.36=1")
		b.report(b.openAgent(1), running(1, 2, "envoy/1.40"))
		sleep(time.Minute)
		expectPrograms(t, "at its old replica", a.stored().Verifiers, "")
		expectPrograms(t, "at its new replica", b.stored().Verifiers, "envoy/1.40=1")
	})
}

// However many programs and lagging consumers there are, the record is written and counts every consumer.
func TestCensusFitsBesideAFullSample(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		a := w.start("a")
		b := w.start("b")
		const agents = 2 * statusrecord.MaxSample
		for n := range agents {
			a.report(a.openAgent(n), running(n, 1, fmt.Sprint("envoy/1.", 20+n), fmt.Sprint("go/1.", n), fmt.Sprint("openssl/3.", n),
				"java-spiffe"))
		}
		a.acknowledge(2, trustNewBundle)
		sleep(30 * time.Second)
		e := b.statusRecords.Others()[0].Evidence
		if last := e.Verifiers[len(e.Verifiers)-1]; last.Verifier != "java-spiffe" {
			t.Errorf("java-spiffe counts as unknown: %+v", e.Verifiers)
		}
		total := uint64(0)
		for _, c := range e.Verifiers {
			total += c.Count
		}
		if len(e.Behind) != agents || len(e.Verifiers) != statusrecord.MaxVerifiers || total != 5*agents+1 ||
			len(e.Sample) != statusrecord.MaxSample {
			t.Errorf("%d behind, %d named, and %d consumers in %+v", len(e.Behind), len(e.Sample), total, e.Verifiers)
		}
	})
}
