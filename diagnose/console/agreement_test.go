package console

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/portforward"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/diagnose/console/consoletest"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
)

// findingID matches the ID of a finding on the overview.
const findingID = `<div class="muted"><code>([a-z.-]+)</code>`

func TestTheOverviewHasTheFindingsOfStatus(t *testing.T) {
	node := []*adminv1.ExpectedAgent{
		{Key: "n", Name: "node n", Node: true, AgentPod: "x/agent", AbsentFor: durationpb.New(time.Hour)},
	}
	machine := &adminv1.SurveyAgentsResponse{
		Agents:   []*adminv1.SurveyedAgent{{Key: "machine vm", LastingEnrollment: "uid"}},
		Machines: &adminv1.MachineSurvey{Enrolled: 1},
	}
	for name, c := range map[string]struct {
		a, b    *adminv1.SurveyAgentsResponse
		finding string
		has     bool
	}{
		"an agent stays away": {&adminv1.SurveyAgentsResponse{}, &adminv1.SurveyAgentsResponse{Expected: node},
			"node.no-agent", true},
		"an agent returns to a restarted replica": {
			&adminv1.SurveyAgentsResponse{Returning: []*adminv1.SurveyedAgent{{Key: "n"}}},
			&adminv1.SurveyAgentsResponse{Expected: node}, "node.no-agent", false},
		"a machine is copied": {machine, machine, "machine.copied", true},
	} {
		servers := []string{
			(&fakeReplica{Name: "a", Live: "a b", survey: c.a}).serve(t),
			(&fakeReplica{Name: "b", Live: "a b", survey: c.b}).serve(t),
		}
		report, err := status.Survey(t.Context(), consoletest.Address(servers...), nil)
		if err != nil {
			t.Fatal(err)
		}
		want := collect.Map(report.Findings, func(f health.Finding) string { return f.ID })
		got := consoletest.Matches(findingID, browse(t, servers...)(""))
		if !slices.Equal(got, want) || slices.Contains(got, c.finding) != c.has {
			t.Errorf("%s: the console has %q, and status %q", name, got, want)
		}
	}
}

func TestPagesSayThatAgentsAreReconnecting(t *testing.T) {
	agent := []*adminv1.SurveyedAgent{{Key: "pod 01"}}
	population := func(survey *adminv1.SurveyAgentsResponse, want ...string) (body, sum string) {
		body = browse(t, (&fakeReplica{Name: "a", Live: "a", survey: survey}).serve(t))("nodes", want...)
		return body, consoletest.Matches(`data-population="(.*?)"`, body)[0]
	}
	_, before := population(&adminv1.SurveyAgentsResponse{Returning: agent},
		"1 agent that it served has not connected again")
	_, late := population(new(adminv1.SurveyAgentsResponse))
	body, after := population(&adminv1.SurveyAgentsResponse{Returning: agent, Agents: agent})
	if strings.Contains(body, "just restarted") || before == after || late == after {
		t.Errorf("the page is not loaded again between %q, %q and %q, or keeps its notice:\n%s", before, late, after, body)
	}
}

func TestTheMastheadNamesMixedReleasesAndBothDoubts(t *testing.T) {
	survey := &adminv1.SurveyAgentsResponse{Agents: []*adminv1.SurveyedAgent{
		{Key: "1", Release: "9.1.0"}, {Key: "2", Release: "9.0.0"},
	}}
	browse(t, (&fakeReplica{Name: "a", Live: "a", survey: survey}).serve(t))("",
		"Servers 9.1.0; agents 9.0.0 (1), 9.1.0 (1)")

	visit := newVisit("", status.NewReport(nil))
	visit.Replicas = []*status.Answer{{State: &health.State{
		Store: new(health.Store), Requests: &health.Requests{Refused: health.Count{Hour: 6}},
	}}}
	visit.Report.AddUnknown("something")
	c, _ := newConsole(t)
	var page strings.Builder
	err := c.templates.ExecuteTemplate(&page, "pulse", &layout{Page: Page{Path: "pulse"}, Visit: visit})
	if err != nil || !strings.Contains(page.String(), "6 refused") ||
		!strings.Contains(page.String(), "Not fully checked") {
		t.Errorf("%v:\n%s", err, &page)
	}
}

func TestTheOverviewShowsAFailingInjection(t *testing.T) {
	c, _ := newConsole(t)
	c.servers.address = consoletest.Address((&fakeReplica{Name: "a"}).serve(t))
	c.injection.probe = func(context.Context) error { return fmt.Errorf("%w: no endpoints", portforward.ErrInjection) }
	consoletest.SignIn(t, c, c.URL()).Read("", "injection.failing", "no endpoints")
}

func TestPagesShareARecentProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var probes atomic.Int32
		p := &injectionProbe{probe: func(context.Context) error {
			defer time.Sleep(2 * surveyor.Timeout)
			if probes.Add(1) == 1 {
				return portforward.ErrInjection
			}
			return errors.New("forbidden")
		}}
		expect := func(wantProbes int32, findings, unknown, advice int) {
			t.Helper()
			r := status.NewReport(nil)
			p.refresh(t.Context())
			p.addTo(r)
			synctest.Wait()
			if probes.Load() != wantProbes || len(r.Findings) != findings || len(r.Unknown) != unknown ||
				len(r.Advice) != advice {
				t.Errorf("after %d probes: %+v", probes.Load(), r)
			}
		}
		expect(1, 0, 1, 0)
		time.Sleep(time.Second)
		expect(1, 1, 0, 0)
		expect(1, 1, 0, 0)
		time.Sleep(time.Hour) // a result of this age says nothing
		expect(2, 0, 1, 0)
		time.Sleep(2 * surveyor.Timeout)
		expect(2, 0, 0, 1)
	})
}

func TestSkipsAreNoOverrides(t *testing.T) {
	body := browse(t, (&fakeReplica{Name: "a"}).serve(t))("rotation",
		"Skipped:</strong> machine vm1", `"Overrides">0<`, `"Skips">2<`)
	if strings.Count(body, "Overridden:") != 1 {
		t.Error(body)
	}
}

func TestAFlagStaysOnOneLine(t *testing.T) {
	const want = `rotate skip <span class="flag">--consumer</span> web-1 <span class="flag">-n</span> a - b`
	if got := breakable("rotate skip --consumer web-1 -n a - b"); got != want {
		t.Errorf("got %s", got)
	}
}

func TestTheOverviewCountsTheCertificatesOfAReplicaWhoseWatchIsCurrent(t *testing.T) {
	stale := &fakeReplica{Name: "a", Secrets: &adminv1.SecretSurvey{Enabled: true, Counts: map[string]uint32{"current": 9}}}
	current := &fakeReplica{Name: "b", Secrets: &adminv1.SecretSurvey{
		Enabled: true, Complete: true, Counts: map[string]uint32{"current": 2, "refused": 1}, Advice: []string{"Prune it."},
	}}
	browse(t, stale.serve(t), current.serve(t), (&fakeReplica{Name: "c"}).serve(t))("",
		"3 Certificates of cert-manager use this CA: 2 current, 1 refused.", "Prune it.",
		"SVIDs in use", "SVIDs issued", "SVIDs refused")
	browse(t, stale.serve(t))("", "cannot be counted now")
}
