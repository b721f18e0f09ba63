package siblings

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust/pki"
)

// rotating returns the state of a CA that rotates from the root "old" to "new".
func rotating(phase document.Phase) *document.DomainState {
	return &document.DomainState{
		Authorities: []document.Authority{
			{Kind: document.KindIssuer, ID: "first", Root: "old"}, {Kind: document.KindIssuer, ID: "next", Root: "new"},
		},
		Rotation: &document.Rotation{
			Kind: document.KindRoot, Phase: phase, FromRoot: "old", ToRoot: "new", FromIssuer: "first", ToIssuer: "next",
		},
	}
}

func report(signing string, roots []string, to string, phase document.Phase, waiting ...string) Report {
	r := Report{CRLs: map[string][]string{"first": nil, "next": nil}}
	r.Signing = signing
	r.Roots = roots
	if to != "" {
		r.Progress = &document.Progress{ToRoot: to, Phase: phase, Waiting: waiting}
	}
	return r
}

func withServer(w *siblingCAs) *Set {
	return Open([]Config{{Name: "west", Server: "west.test:8443"}}, w.env)
}

func TestGateByReport(t *testing.T) {
	const distribute, reissue, pod = document.PhaseDistribute, document.PhaseReissue, "pod shop/web: lags"
	both := []string{"old", "new"}
	change := func(r Report, f func(*Report)) Report { f(&r); return r }
	ready := func() Report { return report("old", both, "new", distribute) }
	for name, tc := range map[string]struct {
		Report
		distribute, reissue string // what each phase waits for; empty if it passes
	}{
		"not started": {report("old", both[:1], "", ""), "add root new", "move it away from root old"},
		"a pod lacks the root": {
			report("old", both, "new", distribute, pod), "sibling west, " + pod, "still in phase distribute"},
		"all have the root":    {ready(), "", "still in phase distribute"},
		"a pod has old leaves": {report("new", both, "new", reissue, pod), "", "sibling west, " + pod},
		"all have new leaves":  {report("new", both, "new", reissue), "", ""},
		"finished":             {report("new", both[1:], "", ""), "", ""},
		"rolling back":         {report("old", both, "old", reissue), "", "move it away from root old"},
		"another root": {
			report("old", []string{"old", "x"}, "x", distribute), "add root new", "still in phase distribute"},
		"a spare root in use": {report("new", both, "", ""), "", "may still have certificates"},
		"an idle spare root":  {change(report("new", both, "", ""), func(r *Report) { r.Idle = both[:1] }), "", ""},
		"no CRL":              {change(ready(), func(r *Report) { delete(r.CRLs, "next") }), "has not loaded", "phase"},
		"a replica lacks the CRL": {
			change(ready(), func(r *Report) { r.CRLs["next"] = []string{"ca-1"} }), "replica ca-1", "phase"},
		"does not list this CA": {change(ready(), func(r *Report) { r.CRLs = nil }), "", "phase"},
		"a replica without a cache": {
			change(ready(), func(r *Report) {
				r.CRLs = nil
				r.Partial = true
			}), "has not loaded", "phase"},
	} {
		s := withServer(newSiblingCAs(t))
		for phase, want := range map[document.Phase]string{distribute: tc.distribute, reissue: tc.reissue} {
			s.sources[0].hear(tc.encode(), nil)
			g, _ := s.Gate(rotating(phase), time.Now())
			if g.Passed != (want == "") || !strings.Contains(strings.Join(g.Waiting, "\n"), want) {
				t.Errorf("%s, in %s: %+v; want %q", name, phase, g, want)
			}
			public := tc.redacted().encode()
			s.sources[0].hear(public, nil)
			if r, _ := s.Gate(rotating(phase), time.Now()); r.Passed != g.Passed ||
				strings.Contains(string(public), "shop") || strings.Contains(string(public), "ca-1") {
				t.Errorf("%s, in %s, without names: %+v from %s", name, phase, r, public)
			}
			s.sources[0].hear(nil, errors.New("connection refused"))
			if g, _ := s.Gate(rotating(phase), time.Now()); g.Passed {
				t.Errorf("%s, in %s: the report of a silent sibling passes the gate", name, phase)
			}
		}
	}
}

func TestSiblingsWithoutAReport(t *testing.T) {
	w := newSiblingCAs(t)
	own := rotating(document.PhaseDistribute)
	now := time.Now()
	holds := func(s *Set, at time.Time, want string) {
		t.Helper()
		if g, _ := s.Gate(own, at); g.Passed != (want == "") || !strings.Contains(strings.Join(g.Waiting, "\n"), want) {
			t.Errorf("%+v; want %q", g, want)
		}
	}
	for data, want := range map[string]string{"": "its report is invalid", "{": "its report is invalid"} {
		s := withServer(w)
		s.sources[0].hear([]byte(data), nil)
		holds(s, now, want)
		if !strings.Contains(s.Unreported(own, now)["west"], want) ||
			!strings.Contains(strings.Join(s.RotationNotes(own, now), "\n"), want) {
			t.Errorf("the status or the plan does not say %q", want)
		}
		if err := s.CheckIssuer(own, own.Succession().Successor(), now); err != nil {
			t.Errorf("issuers could not be renewed unattended: %v", err)
		}
	}
	holds(Open([]Config{{Name: "istiod", NoCRL: true}}, w.env), now, "sibling istiod: needs action")

	files := Open([]Config{w.file}, w.env)
	w.write(t, files, w.root.lists(1))
	holds(files, now, "") // a root's CRL stands for no workloads
	w.write(t, files, w.east.lists(1))
	holds(files, now, "sibling east: needs action")

	silent := withServer(w)
	lists := w.east.lists(1)
	holds(silent, now.AddDate(1, 0, 0), "does not answer")
	silent.sources[0].state.Store(newState(&lists))
	holds(silent, now, "until its issuer expires")
	holds(silent, w.east.cert.NotAfter.Add(time.Second), "")
}

func TestARootStaysWhileASiblingNeedsIt(t *testing.T) {
	s := withServer(newSiblingCAs(t))
	own := rotating(document.PhaseDistribute)
	both := []string{"old", "new"}
	want := func(what string, removable bool) {
		t.Helper()
		if err := s.CheckRemoval(own, "new", time.Now()); (err == nil) != removable {
			t.Errorf("%s: %v", what, err)
		}
	}
	want("never heard of", true)
	s.sources[0].hear(report("old", both, "new", document.PhaseDistribute).encode(), nil)
	want("distributing", true)
	s.sources[0].hear(nil, errors.New("connection refused"))
	want("silent since", false)
	s.sources[0].hear(report("new", both, "", "").encode(), nil)
	want("signing", false)
	if got := s.Mismatches(own, "old", time.Now())["west"]; !strings.Contains(got, "signs under root new") {
		t.Errorf("the status says %q", got)
	}
	s.sources[0].hear(report("old", both, "old", document.PhaseReissue).encode(), nil)
	want("rolled back", true)
}

func TestTheNewestIssuersFitInAStatusRecord(t *testing.T) {
	w := newSiblingCAs(t)
	s := new(Selection)
	for range 100 {
		s.issuers = append(s.issuers, newCA("sibling", w.root).cert)
	}
	newest := *w.east.cert
	newest.NotBefore = time.Now()
	s.issuers = append(s.issuers, &newest)
	records := []statusrecord.Record{{Replica: "a", Evidence: statusrecord.Evidence{SiblingCRLs: s.Evidence()}}, {Replica: "b"}}
	got := s.Complete(document.Report{}, []document.LogState{{Replica: "a"}, {Replica: "b"}}, records).CRLs[pki.ID(&newest)]
	if len(s.Evidence()) > statusrecord.MaxWhy || len(got) != 1 || got[0] != "b" {
		t.Errorf("%d bytes; the CRL is missing at %q", len(s.Evidence()), got)
	}
}
