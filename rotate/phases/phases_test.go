package phases

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// FuzzNext applies checkPurity to arbitrary documents and status records.
func FuzzNext(f *testing.F) {
	w := &model{start: root(), consumer: onlyC}
	s := w.first()
	_ = s.begin("root")
	m := (&model{start: []string{"migrate 50"}, consumer: onlyC}).first()
	_ = m.begin("migrate 50")
	f.Add(must(json.Marshal(m.doc)), must(json.Marshal(*m.records[1])), int64(90))
	for range 4 {
		f.Add(must(json.Marshal(s.doc)), must(json.Marshal(*s.records[1])), int64(90))
		s = w.healthyMinute(s)
	}
	for _, text := range []string{`{}`, `{"domains":{"td":null}}`, `{"domains":{"td":{"rotation":{}}}}`,
		`{"domains":{"td":{"rotation":{"phase":"reissue","kind":"root","fromRoot":"x"}}},"logs":[{"replica":"a"},{"replica":"a","declaredDead":"2026-12-01T00:00:00Z"}]}`} {
		f.Add([]byte(text), []byte(`{}`), int64(0))
	}
	f.Fuzz(func(t *testing.T, doc, note []byte, second int64) {
		d := new(document.Document)
		n := statusrecord.Record{}
		if json.Unmarshal(doc, d) != nil || json.Unmarshal(note, &n) != nil || second < -1<<33 || second > 1<<33 {
			return
		}
		checkPurity(t, d, Evidence{StatusRecords: []statusrecord.Record{n}, LeafTTL: time.Minute, Floor: time.Minute}, epoch.Add(time.Duration(second)*time.Second))
	})
}

// checkPurity checks that nothing panics, that Next is deterministic, leaves its input unchanged and does not advance
// twice on the same evidence, and that a refused command changes nothing.
func checkPurity(t *testing.T, d *document.Document, e Evidence, now time.Time) {
	t.Helper()
	before, err := json.Marshal(d)
	if err != nil {
		return // times that JSON cannot write
	}
	gates := fmt.Sprint(Gates(d, td, e, now))
	Presents(d, td, e, now)
	next, actions := Next(d, td, e, now)
	if after := must(json.Marshal(d)); string(after) != string(before) {
		t.Fatalf("Next changed what it was given, from\n%s to\n%s", before, after)
	}
	again, actions2 := Next(d, td, e, now)
	if !reflect.DeepEqual(next, again) || !reflect.DeepEqual(actions, actions2) || fmt.Sprint(Gates(d, td, e, now)) != gates {
		t.Fatalf("the second time it is otherwise: %s", before)
	}
	if next != d && acknowledged(e) < d.Version { // no replica has acknowledged the new version yet
		stored := next.Clone()
		stored.Version++
		if more, _ := Next(stored, td, e, now); more != stored && phaseOf(next) != phaseOf(d) && phaseOf(more) != phaseOf(next) {
			t.Fatalf("without new evidence it goes on, from %s by %s to %s: %s", phaseOf(d), phaseOf(next), phaseOf(more), before)
		}
	}
	for _, f := range []func(d *document.Document) error{
		func(d *document.Document) error {
			return Start(d, td, Request{Kind: document.KindRoot, Reason: document.ReasonCompromised, Actor: "a", ID: "1"}, now)
		},
		func(d *document.Document) error {
			return Start(d, td, Request{Kind: document.KindRoot, Reason: document.ReasonRequested, Actor: "a", ID: "1", Migrate: &Target{Domain: newTD}}, now)
		},
		func(d *document.Document) error { return Issue(d, td, "a", new(50), []string{"b"}, now) },
		func(d *document.Document) error { return Pause(d, td, "a", now) },
		func(d *document.Document) error { return Resume(d, td, "a", now) },
		func(d *document.Document) error { return Abort(d, td, "a", now) },
		func(d *document.Document) error { return Rollback(d, td, "a", now) },
		func(d *document.Document) error {
			return Override(d, td, document.Override{Gate: GateConsumers, Because: "b", Actor: "a"}, now)
		},
	} {
		c := d.Clone()
		if f(c) != nil {
			if after := must(json.Marshal(c)); string(after) != string(before) {
				t.Fatalf("a command that is refused changed\n%s to\n%s", before, after)
			}
		}
	}
}

func acknowledged(e Evidence) (most uint64) {
	for _, n := range e.StatusRecords {
		most = max(most, n.Acknowledged)
	}
	return most
}

func phaseOf(d *document.Document) string {
	if r := d.Rotating(td); r != nil {
		return string(r.Phase)
	}
	return "none"
}

// TestNextInRandomWorlds applies checkPurity to each state of random histories with faults.
func TestNextInRandomWorlds(t *testing.T) {
	r := rand.New(rand.NewPCG(6, 1))
	runs := 60
	if testing.Short() {
		runs = 15
	}
	for run := range runs {
		w := &model{start: []string{[]string{"root", "issuer", "root compromised", "migrate 0"}[run%4]}, consumer: [numConsumers]bool{true, true, true}, reader: run%2 == 0, faults: 9, maxCommands: 9,
			kinds: "die sleep forget", commands: slices.Concat(adminCommands, overrides, []string{"issue e", "issue 100"}), staleRecords: run%5 == 0, lag: run%7 == 0}
		s := w.first()
		for range 120 {
			all := w.steps(&s, "")
			st := all[r.IntN(len(all))]
			if s = st.to; s.violation != "" {
				t.Fatalf("run %d: %s", run, s.violation)
			}
			checkPurity(t, s.doc, w.evidence(&s), at(s.now))
		}
	}
}

// filesDoc returns a document whose root and issuer have no stored keys, as with plugged-in files.
func filesDoc() *document.Document {
	w := &model{start: root()}
	d := w.first().doc.Clone()
	for i := range domain(d).Authorities {
		domain(d).Authorities[i].KeyRef = ""
	}
	return d
}

// The new root is distributed before the files supply its issuer, every replica must then hold that issuer, and the old
// root is removed only after it has left the files.
func TestD7PluggedFilesGoInSteps(t *testing.T) {
	d := filesDoc()
	if err := Start(d, td, Request{Kind: document.KindIssuer, Reason: document.ReasonRequested, Actor: "admin", ID: "1"}, epoch); err == nil || !strings.Contains(err.Error(), "is kept elsewhere") {
		t.Fatal(err)
	}
	if err := Start(d, td, Request{Kind: document.KindRoot, Reason: document.ReasonFiles, Actor: "files", ID: "1"}, epoch); err != nil {
		t.Fatal(err)
	}
	now := epoch
	e := Evidence{LeafTTL: time.Minute, Files: []string{"R1", "R2"}}
	step := func(want document.Phase, waits string) {
		t.Helper()
		d.Version++
		d, _ = Next(d, td, e, now)
		if phaseOf(d) != string(want) {
			t.Fatalf("the phase is %s, not %s", phaseOf(d), want)
		}
		var names []string
		for _, g := range Gates(d, td, e, now) {
			if !g.Passed {
				names = append(names, g.Name)
			}
		}
		if got := strings.Join(names, " "); got != waits {
			t.Fatalf("in phase %s it waits for %q, not %q", want, got, waits)
		}
	}
	acknowledge := func() {
		e.StatusRecords = nil
		for _, n := range serverNames {
			e.StatusRecords = append(e.StatusRecords, statusrecord.Record{Replica: n, Acknowledged: d.Version, Evidence: statusrecord.Evidence{Goal: domain(d).Succession().Goal()}})
		}
	}
	step(document.PhasePrepare, GateSuccessor)
	s := domain(d)
	s.Authorities = append(s.Authorities, authority(document.KindRoot, "R2", "", document.StatePrepared))
	s.Rotation.ToRoot = "R2"
	s.Generation++
	step(document.PhaseDistribute, "successor replicas consumers")
	acknowledge()
	step(document.PhaseDistribute, GateSuccessor)
	s = domain(d)
	s.Authorities = append(s.Authorities, authority(document.KindIssuer, "I2", "R2", document.StatePrepared))
	s.Rotation.ToIssuer = "I2"
	s.Generation++
	step(document.PhaseDistribute, "replicas consumers") // every replica needs the issuer and its CRL
	acknowledge()
	step(document.PhaseActivate, GateReplicas)
	if err := Rollback(d.Clone(), td, "admin", now); err == nil || !strings.Contains(err.Error(), "restore its files") {
		t.Error(err)
	}
	acknowledge()
	step(document.PhaseReissue, "consumers wait files")
	acknowledge()
	now = now.Add(time.Hour)
	step(document.PhaseReissue, GateFiles)
	e.Files = []string{"R2"}
	step(document.PhaseRetire, "replicas consumers")
	acknowledge()
	step("none", "")
	if s := domain(d); s.Authorities.Get(document.KindRoot, "R1") != nil || s.Authorities.Get(document.KindIssuer, "I1") != nil || len(s.Past) != 1 || s.Past[0].Outcome != document.OutcomeDone {
		t.Errorf("%+v", s)
	}
}

// Issuing nothing would be worse than activating a successor without evidence.
func TestExpiringIssuerIsReplacedWithoutEvidence(t *testing.T) {
	made := must(ca.Create(t.Context(), ca.CreateConfig{Domain: td, IssuerTTL: 60 * time.Hour, LogID: ca.MinLogID, Log: must(audit.Open(filepath.Join(t.TempDir(), "log")))}))
	sealer := must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
	d := document.New()
	d.Logs[0].Replica = "a"
	for _, err := range []error{d.Add(td, document.KindRoot, document.Key{Signer: made.RootKey}, sealer, made.Root), d.Add(td, document.KindIssuer, document.Key{Signer: made.IssuerKey}, sealer, made.Issuer)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := Start(d, td, Request{Kind: document.KindIssuer, Reason: document.ReasonPolicy, Actor: "policy", ID: "1"}, time.Now()); err != nil {
		t.Fatal(err)
	}
	addSuccessor(d, Make{Under: domain(d).Authorities[0].ID})
	e := Evidence{LeafTTL: 24 * time.Hour}
	d, _ = Next(d, td, e, time.Now())
	if next, _ := Next(d, td, e, made.Issuer.NotAfter.Add(-11*time.Hour)); next != d {
		t.Fatal("it goes on though the issuer lives long enough")
	}
	next, actions := Next(d, td, e, made.Issuer.NotAfter.Add(-9*time.Hour))
	r := next.Rotating(td)
	if phaseOf(next) != "activate" || len(actions) != 2 || len(r.Overrides) != 2 || r.Overrides[0].Actor != "policy" || r.Overrides[0].Because == "" {
		t.Fatalf("%s, %v, %+v", phaseOf(next), actions, r)
	}
}

// A consumer that reports itself as lagging to a live replica is not settled by another replica's older evidence. Once
// the first replica is declared dead, it is.
func TestD2ConnectedConsumerCannotBeSettledElsewhere(t *testing.T) {
	now := epoch.Add(time.Hour)
	goal := document.Goal{Generation: 2}
	d := document.New()
	d.Logs = []document.LogState{{ID: 1 << 24, Replica: "a"}, {ID: 1<<24 + 1, Replica: "b"}}
	d.State(td).Rotation = &document.Rotation{ID: "r", Kind: document.KindIssuer, Phase: document.PhaseDistribute, Version: 1, Generation: 2}
	behind := statusrecord.Behind{Consumer: 7, Until: now.Add(time.Hour), Here: true}
	e := Evidence{StatusRecords: []statusrecord.Record{
		{Replica: "a", Acknowledged: 1, Evidence: statusrecord.Evidence{Goal: goal, Behind: []statusrecord.Behind{behind}}},
		{Replica: "b", Acknowledged: 1, Evidence: statusrecord.Evidence{Goal: goal, Settled: []uint64{7}}},
	}}
	waits := func() int { return len(newPhaseReports(newPhaseInput(d, td, e, now)).lagging()) }
	if n := waits(); n != 1 {
		t.Errorf("%d are behind, want the one that says so", n)
	}
	if _, err := d.Forget("a", now); err != nil {
		t.Fatal(err)
	}
	if n := waits(); n != 0 {
		t.Errorf("%d are behind by the word of the dead, though another heard that they are not", n)
	}
}

// While the successor is missing, the gate names the leader if it is down or has not applied the document.
func TestLaggingLeaderIsNamed(t *testing.T) {
	d := document.New()
	d.Logs = []document.LogState{{ID: 1 << 24, Replica: "a"}, {ID: 1<<24 + 1, Replica: "b"}}
	d.State(td).Rotation = &document.Rotation{ID: "r", Kind: document.KindRoot, Phase: document.PhasePrepare, Version: 5}
	d.Leader = &document.Leader{Replica: "a", Term: 1}
	for _, c := range []struct {
		records []statusrecord.Record
		says    string
	}{
		{[]statusrecord.Record{{Replica: "b", Acknowledged: 5}}, "the new root has not been created yet: the leader, replica a, has not reported its status"},
		{[]statusrecord.Record{{Replica: "a", Acknowledged: 4}}, "the new root has not been created yet: the leader, replica a, has document version 4; the phase began with 5"},
		{[]statusrecord.Record{{Replica: "a", Acknowledged: 5}}, "the new root has not been created yet"},
	} {
		g := Gates(d, td, Evidence{StatusRecords: c.records}, epoch)
		if len(g) != 1 || g[0].Passed || !slices.Equal(g[0].Waiting, []string{c.says}) {
			t.Errorf("%+v, want %q", g, c.says)
		}
	}
}
