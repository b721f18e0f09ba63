package evidence_test

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// No report causes a panic, and Report accepts every report that passes Check.
func FuzzSay(f *testing.F) {
	for _, m := range []*chanceryv1.ConsumersState{reportOf(testAgent{number: 1, generation: 1}, oldIssuer, newIssuer), {Agent: agentID(2)}, {}} {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b, b)
	}
	l := evidence.New(evidence.Config{MaxLifetime: time.Hour})
	f.Fuzz(func(t *testing.T, one, two []byte) {
		a := l.Recorder.Open("spiffe://cluster.local/ns/foo/sa/web", "192.0.2.1:1")
		b := l.Recorder.Open("spiffe://cluster.local/ns/foo/sa/web", "")
		for i, data := range [][]byte{one, two, one} {
			m := new(chanceryv1.ConsumersState)
			if proto.Unmarshal(data, m) != nil || evidence.Check(m, time.Now()) != nil {
				continue
			}
			if err := []*evidence.Stream{a, b, a}[i].Report(m); err != nil {
				t.Fatal(err)
			}
		}
		b.Close()
		a.Close()
		a.Close()
	})
}

// BenchmarkRecordCertificate measures what the ledger adds to each issuance.
func BenchmarkRecordCertificate(b *testing.B) {
	l := evidence.New(evidence.Config{MaxLifetime: time.Hour})
	calls := l.InFlight.Calls(oldIssuer, 1)
	x := leaf(oldIssuer, 1, time.Hour)
	var pods []evidence.Client
	for i := range 1000 {
		pods = append(pods, pod(i))
	}
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for n := 0; pb.Next(); n++ {
			c := evidence.Enter(l.InFlight, func() (*evidence.Calls, *evidence.Calls) { return calls, calls })
			if _, err := l.Reserve(b.Context(), x.NotAfter); err != nil {
				b.Fatal("refused")
			}
			l.Recorder.ToClient(pods[n%len(pods)], x)
			c.Leave()
		}
	})
}
