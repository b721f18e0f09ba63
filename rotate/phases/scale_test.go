package phases

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// largeRotation returns a rotation that waits for 10,000 consumers, three of which have a name and a reason.
func largeRotation(t testing.TB) (*document.Document, Evidence, time.Time) {
	t.Helper()
	w := &model{start: root(), consumer: onlyC}
	s := w.first()
	_ = s.begin("root")
	for range 20 {
		if phaseOf(s.doc) == string(document.PhaseDistribute) {
			break
		}
		s = w.healthyMinute(s)
	}
	now := epoch.Add(time.Hour)
	e := Evidence{LeafTTL: time.Hour}
	for _, l := range s.doc.Live() {
		n := statusrecord.Record{Replica: l.Replica, Acknowledged: s.doc.Version, Evidence: statusrecord.Evidence{Goal: s.doc.Domains[td.String()].Succession().Goal(), Total: 10_000}}
		for i := range 10_000 {
			n.Evidence.Behind = append(n.Evidence.Behind, statusrecord.Behind{Consumer: uint64(i), Until: now.Add(time.Hour + time.Duration((i+5000)%10_000)*time.Second)})
		}
		for i := range 3 {
			n.Evidence.Sample = append(n.Evidence.Sample, statusrecord.Laggard{Consumer: uint64(i), Name: fmt.Sprint("agent ", i), Why: "silent"})
		}
		e.StatusRecords = append(e.StatusRecords, n)
	}
	return s.doc, e, now
}

// BenchmarkGatesAndNext measures the leader's work in each second of a rotation.
func BenchmarkGatesAndNext(b *testing.B) {
	d, e, now := largeRotation(b)
	b.ReportAllocs()
	for b.Loop() {
		Gates(d, td, e, now)
		if next, _ := Next(d, td, e, now); phaseOf(next) != string(document.PhaseDistribute) {
			b.Fatal(phaseOf(next))
		}
	}
}

// A gate lists consumers with a reason first, then those that expire soonest, and counts the rest. It must not format
// all 10,000 every second.
func TestGateNamesOnlyAFewOfManyConsumers(t *testing.T) {
	d, e, now := largeRotation(t)
	gates := Gates(d, td, e, now)
	i := slices.IndexFunc(gates, func(g Gate) bool { return g.Name == GateConsumers })
	g := gates[i]
	if len(g.Waiting) != maxWaiting+1 || g.Want-g.Have != 10_000 || g.Waiting[maxWaiting] != fmt.Sprintf("and %d more", 10_000-maxWaiting) {
		t.Fatalf("%d words, %d of %d: %q", len(g.Waiting), g.Have, g.Want, g.Waiting)
	}
	for i, line := range g.Waiting[:maxWaiting] {
		want := fmt.Sprintf("agent %d: silent (", i)
		if i >= 3 {
			want = fmt.Sprintf("consumer %016x (", 5000+i-3)
		}
		if !strings.HasPrefix(line, want) {
			t.Errorf("%d. is %q; want %q", i, line, want)
		}
	}
	if n := testing.AllocsPerRun(3, func() { Gates(d, td, e, now) }); n > 1000 {
		t.Errorf("a look makes %.0f allocations", n)
	}
}

// A replica that was cut off long before it was declared dead may have signed until then. The wait must cover one more
// certificate lifetime, even though the maximum NotAfter in its last record has passed.
func TestD2CutOffReplicaSignsBeyondItsAnnouncedExpiry(t *testing.T) {
	d, e, now := largeRotation(t)
	e.LeafTTL = 24 * time.Hour
	d = d.Clone()
	dead := now.Add(-10 * time.Minute)
	d.Logs[0].DeclaredDead = &dead
	n := &e.StatusRecords[slices.IndexFunc(e.StatusRecords, func(n statusrecord.Record) bool { return n.Replica == d.Logs[0].Replica })]
	n.Acknowledged = 0
	n.Seen = now.Add(-30 * time.Hour)
	for _, lifetime := range []time.Duration{time.Hour, 12 * time.Hour} {
		n.Evidence.MaxNotAfter = n.Seen.Add(lifetime)
		in := newPhaseInput(d, td, e, now)
		in.now = dead.Add(lifetime)
		if newStragglersGate(in).evaluate().Name == "" {
			t.Errorf("with certificates of %s it is not waited for that long", lifetime)
		}
		in.now = dead.Add(lifetime + deadGrace + 2*clockSkew)
		if newStragglersGate(in).evaluate().Name != "" {
			t.Errorf("with certificates of %s: %+v", lifetime, newStragglersGate(in).evaluate())
		}
	}
}
