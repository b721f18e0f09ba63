package phases

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	noFiles  = wait.FilesNone
	newFiles = wait.FilesPresent
	// The agent of awayFiles is not connected.
	awayFiles = newFiles + " " + wait.FilesPending
	oldFiles  = awayFiles + " " + wait.FilesOld
)

// inPhase is a rotation that has entered a phase at minute 0.
type inPhase struct {
	*testing.T
	doc   *document.Document
	phase document.Phase
	waits Evidence // its Floor and Polling
}

// newDistribute has the default wait of 10 minutes.
func newDistribute(t *testing.T, kind string) *inPhase {
	s := new(model).first()
	if err := s.begin(kind); err != nil {
		t.Fatal(err)
	}
	addSuccessor(s.doc, Make{Root: s.dom().Rotation.Kind == document.KindRoot, Under: "R1"})
	newTransition(newPhaseInput(s.doc, td, Evidence{}, at(0))).nextPhase(s.dom())
	return &inPhase{t, s.doc, document.PhaseDistribute, Evidence{Polling: 10 * time.Minute}}
}

// newReissue has a floor of 10 minutes.
func newReissue(t *testing.T, kind string) *inPhase {
	doc := newDistribute(t, kind).doc
	in := newPhaseInput(doc, td, Evidence{}, at(0))
	newTransition(in).activate(domain(doc))
	beginPhase(doc, domain(doc).Rotation, document.PhaseReissue, at(0))
	return &inPhase{t, doc, document.PhaseReissue, Evidence{Floor: 10 * time.Minute}}
}

// step gives the leader the records of a and b, and returns the gate afterwards. A consumer of b lags if lags is set.
func (r *inPhase) step(minute int16, a, b string, lags bool) Gate {
	e := r.waits
	for i, files := range []string{a, b} {
		e.StatusRecords = append(e.StatusRecords, statusrecord.Record{
			Replica: serverNames[i], Acknowledged: r.doc.Version,
			Evidence: statusrecord.Evidence{Goal: domain(r.doc).Succession().Goal(), Files: files},
		})
	}
	if lags {
		e.StatusRecords[1].Evidence.Behind = []statusrecord.Behind{{Consumer: 1, Until: at(600)}}
	}
	r.doc, _ = Next(r.doc, td, e, at(minute))
	gates := Gates(r.doc, td, e, at(minute))
	if i := slices.IndexFunc(gates, func(g Gate) bool { return g.Name == GateReaders }); i >= 0 {
		return gates[i]
	}
	return Gate{}
}

func (r *inPhase) wantUntil(when string, g Gate, minute int16) {
	r.Helper()
	if g.Passed || !g.Until.Equal(at(minute).Add(clockSkew)) {
		r.Errorf("%s: %+v; want a wait until minute %d", when, g, minute)
	}
}

func (r *inPhase) wantUnstarted(when string, g Gate) {
	r.Helper()
	if g.Name == "" || g.Passed || !g.Until.IsZero() || g.Waits()[0].Lasts < 10*time.Minute {
		r.Errorf("%s: %+v; want a wait that has not begun", when, g)
	}
}

func (r *inPhase) wantOver(when string, want bool) {
	r.Helper()
	rotation := domain(r.doc).Rotation
	if over := rotation == nil || rotation.Phase != r.phase; over != want {
		r.Errorf("%s: the phase is over: %t", when, over)
	}
}

func TestFileReadersCountFromTheLastReplacement(t *testing.T) {
	r := newReissue(t, "root")
	r.wantUnstarted("with old files", r.step(1, newFiles, oldFiles, true))
	r.wantUnstarted("while their agent is away", r.step(2, newFiles, awayFiles, true))
	r.wantUntil("while only another consumer lags", r.step(3, newFiles, newFiles, true), 13)
	r.wantUntil("after a replica's restart", r.step(4, newFiles, awayFiles, true), 13)
	r.wantUntil("when none lags", r.step(13, noFiles, newFiles, false), 13)
	r.wantOver("at the floor", false)
	r.step(14, noFiles, newFiles, false)
	r.wantOver("after it", true)
}

func TestFilesThatGetAnOldSVIDLateHaveTheWholeWait(t *testing.T) {
	r := newReissue(t, "root")
	r.wantUntil("at first", r.step(1, newFiles, noFiles, true), 11)
	r.wantUnstarted("with old files", r.step(5, newFiles, oldFiles, true))
	r.wantUntil("once they are replaced", r.step(7, newFiles, newFiles, false), 17)
}

func TestANewWriterDoesNotStartTheWaitAgain(t *testing.T) {
	r := newReissue(t, "root")
	r.step(1, noFiles, noFiles, true)
	r.step(20, newFiles, noFiles, false)
	r.wantOver("with a writer that never had an old SVID", true)
}

func TestFileReadersBesideARecordThatCannotTell(t *testing.T) {
	const name = "a record that no longer changes"
	r := newReissue(t, "root")
	r.wantUnstarted(name, r.step(1, noFiles, oldFiles, true))
	r.wantUntil(name, r.step(2, noFiles, oldFiles, false), 12)
}

func TestWhoDoesNotWaitForFileReaders(t *testing.T) {
	for kind, files := range map[string]string{"root": noFiles, "root compromised": newFiles, "issuer": newFiles} {
		r := newReissue(t, kind)
		if g := r.step(1, files, files, true); g.Name != "" {
			t.Errorf("%s: %+v", kind, g)
		}
		r.step(1, files, files, false)
		r.wantOver(kind, true)
	}
}

func TestFileReadersCanBeOverridden(t *testing.T) {
	r := newReissue(t, "root")
	r.wantUntil("at first", r.step(1, newFiles, newFiles, false), 11)
	o := document.Override{Gate: GateReaders, Because: "reloaded", Actor: "admin"}
	if err := Override(r.doc, td, o, at(2)); err != nil {
		t.Fatal(err)
	}
	r.step(2, newFiles, newFiles, false)
	r.wantOver("after the override", true)
}

func TestARollbackWaitsForFileReadersAgain(t *testing.T) {
	r := newReissue(t, "root")
	r.wantUntil("at first", r.step(1, newFiles, newFiles, false), 11)
	if err := Rollback(r.doc, td, "admin", at(5)); err != nil {
		t.Fatal(err)
	}
	r.step(5, newFiles, newFiles, false) // leaves activate
	r.wantUnstarted("with files of the abandoned root", r.step(6, oldFiles, newFiles, true))
	r.wantUntil("once they are replaced", r.step(7, newFiles, newFiles, false), 17)
}

func TestPollersGetNewRootsAndCRLsFromWhenTheLastFilesHaveThem(t *testing.T) {
	for _, kind := range []string{"root", "issuer", "migrate 100"} {
		r := newDistribute(t, kind)
		r.wantUnstarted(kind+", while an agent is away", r.step(1, newFiles, awayFiles, true))
		r.wantUntil(kind+", while only another consumer lags", r.step(3, newFiles, newFiles, true), 13)
		r.wantUntil(kind+", while a new writer starts", r.step(8, awayFiles, newFiles, true), 13)
		r.step(13, newFiles, noFiles, false)
		r.wantOver(kind+", at the end of the wait", false)
		r.step(14, newFiles, noFiles, false)
		r.wantOver(kind+", after it", true)
	}
}

func TestPollersGetTheirNewSVIDsByDefault(t *testing.T) {
	r := newReissue(t, "root")
	r.waits = Evidence{Floor: 3 * time.Minute, Polling: 10 * time.Minute}
	r.wantUntil("by default", r.step(1, newFiles, noFiles, false), 11)
	domain(r.doc).Rotation.Reason = document.ReasonNow
	r.wantUntil("in a hurry", r.step(2, newFiles, noFiles, false), 4)
}

func TestWhoDoesNotWaitForPollers(t *testing.T) {
	for name, change := range map[string]func(*inPhase) (files string){
		"no files":          func(*inPhase) string { return noFiles },
		"an explicit value": func(r *inPhase) string { r.waits.Polling = 0; return newFiles },
		"--now":             func(r *inPhase) string { domain(r.doc).Rotation.Reason = document.ReasonNow; return newFiles },
		"a compromise":      func(r *inPhase) string { *r = *newDistribute(t, "root compromised"); return newFiles },
	} {
		r := newDistribute(t, "root")
		files := change(r)
		r.step(1, files, files, false)
		r.wantOver(name, true)
	}
}

// expiringIn makes the predecessor an issuer under an external root, which expires at a minute of the phase.
func (r *inPhase) expiringIn(minute int16) {
	s := domain(r.doc)
	cert := pkitest.New(r.T, "issuer", nil, func(spec *pkitest.Spec) {
		spec.NotBefore = at(0).AddDate(-1, 0, 0)
		spec.NotAfter = at(minute)
	}).Cert
	s.Succession().Predecessor().Certificate = string(trust.EncodeCertificates(cert))
	s.Succession().Predecessor().Created = cert.NotBefore
	root := s.Authorities.Get(document.KindRoot, s.Rotation.FromRoot)
	root.Key = nil
	root.KeyRef = ""
	r.waits.LeafTTL = 24 * time.Hour
}

func TestNoIssuerExpiresWhilePollersAreAwaited(t *testing.T) {
	for expiry, end := range map[int16]int16{600: 11, 25: 5} {
		r := newDistribute(t, "root")
		r.expiringIn(expiry)
		r.wantUntil(fmt.Sprint("with ", expiry, " minutes left"), r.step(1, newFiles, newFiles, false), end)
		r.step(end+1, newFiles, newFiles, false)
		r.wantOver("after the wait", true)
		if overrides := domain(r.doc).Rotation.Overrides; len(overrides) > 0 {
			t.Errorf("a healthy rotation has overrides: %+v", overrides)
		}
	}
	r := newDistribute(t, "root")
	r.expiringIn(60)
	r.step(29, newFiles, awayFiles, true)
	r.wantOver("while an agent is away", false)
	r.step(31, newFiles, awayFiles, true)
	r.wantOver("after half of the issuer's remaining time", true)
}
