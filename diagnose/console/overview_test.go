package console

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/diagnose/console/consoletest"
	"github.com/chancery-project/chancery/health"
)

func TestRefusalsAreNotCalledHealthy(t *testing.T) {
	refused := func(pod string, age time.Duration) *adminv1.RecentRefusal {
		return &adminv1.RecentRefusal{Pod: pod, Reason: "DENIED", Last: timestamppb.New(time.Now().Add(-age))}
	}
	a := &fakeReplica{Name: "a", Live: "a b", survey: surveyOf(), Refused: 57,
		identities: []*adminv1.IdentityInUse{inUse("x/web-10", 1, time.Hour)},
		refusals: []*adminv1.RecentRefusal{
			refused("x/web-1", 0), refused("x/served", time.Second),
		}}
	b := &fakeReplica{Name: "b", Live: "a b", survey: surveyOf(), refusals: a.refusals[:1],
		identities: []*adminv1.IdentityInUse{inUse("x/served", 2, time.Hour)}}
	a.survey.Expected = nil
	b.survey.Expected = nil
	body := browse(t, a.serve(t), b.serve(t))("", `href="./refusals?q=DENIED">57 requests`)
	got := consoletest.Matches(`>([^<]*)</a></strong> was refused`, body)
	if !slices.Equal(got, []string{"x/web-1"}) || strings.Contains(body, "No problems") {
		t.Errorf("the pods without an identity are %q:\n%s", got, body)
	}
	old := &fakeReplica{Name: "a", Live: "a", Refused: 1, identities: a.identities,
		refusals: []*adminv1.RecentRefusal{refused("x/deleted", time.Hour)}}
	if body := browse(t, old.serve(t))(""); strings.Contains(body, "no identity") {
		t.Error("a pod that stopped asking long ago is said to have no identity")
	}
	if body := browse(t, a.serve(t), "gone")(""); strings.Contains(body, "no identity") {
		t.Error("a pod is said to have no identity, although a replica was not asked")
	}
}

func TestTimelineShowsOnlyPlannedRenewals(t *testing.T) {
	now := time.Now()
	cert := func(kind string, days time.Duration) health.Certificate {
		return health.Certificate{Kind: kind, InUse: true, NotBefore: now, NotAfter: now.Add(days * day)}
	}
	keys := []*adminv1.JWTKeyInfo{{State: "tainted"}, {State: "active", Until: timestamppb.New(now.Add(day))}}
	for _, c := range []struct {
		renewedBy  string
		rootMaxAge *int64
		crl        time.Duration
		want       string
	}{
		{health.RenewedByServer, new(int64(100 * 86400)), 7, "JWT key 1, CRL 3.5, issuer 15, root 100"},
		{health.RenewedByServer, new(int64(0)), 30, "JWT key 1, issuer 15, CRL -, root -"},
		{health.RenewedByServer, nil, 7, "JWT key 1, CRL 3.5, issuer 15, root -"},
		{health.RenewedByParent, new(int64(86400)), 7, "JWT key 1, CRL 3.5, issuer 15, root -"},
		{health.RenewedByImport, nil, 7, "JWT key 1, CRL 3.5, issuer -, root -"},
		{health.RenewedByFiles, nil, 7, "JWT key 1, CRL 3.5, issuer -, root -"},
	} {
		line := newTimeline(&health.State{Time: now, RenewedBy: c.renewedBy, CRLs: &health.CRLs{NextUpdate: new(now.Add(c.crl * day))},
			Certs: []health.Certificate{cert("root", 3650), cert("issuer", 30), cert("server", 1)}}, keys, c.rootMaxAge)
		var got []string
		for _, m := range line.Rows {
			days := "-"
			if !m.Planned.IsZero() {
				days = fmt.Sprint(m.Planned.Sub(now).Hours() / 24)
			}
			got = append(got, m.Name+" "+days)
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("renewed by %s: got %q; want %s", c.renewedBy, got, c.want)
		}
		first := line.At(now.Add(-day))
		last := line.At(now.Add(3650 * day))
		if first != 0 || last != 100 {
			t.Errorf("the axis runs from %v to %v", first, last)
		}
	}
}

func TestAdaptingToWidthChangesOnlyWhereLinesBreak(t *testing.T) {
	const table = `<title>a/b</title><thead><tr><th>A</th><th>B &amp; C</th></tr></thead><tr><th>x</th><td%s>%s</td></tr>` +
		`<tr><td colspan="2"><a href="./a/b">1.5 y</a><textarea>a/b</textarea><option>a/b</option></td></tr>`
	got := adaptToWidth(fmt.Sprintf(table, "", "spiffe://example.org/&lt;a&gt; b/c"))
	want := fmt.Sprintf(table, ` data-label="B &amp; C"`, "spiffe://<wbr>example.<wbr>org/<wbr>&lt;a&gt; b/<wbr>c")
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestOnlyAgentsThatNoReplicaHasAreAbsent(t *testing.T) {
	a := &fakeReplica{Name: "a", Live: "a b", survey: &adminv1.SurveyAgentsResponse{Unreached: true,
		Absent: []*adminv1.SurveyedAgent{{Key: "pod 000000000000000a", Name: "pod x/moved"},
			{Key: "pod 0b", Name: "pod x/gone"}}}}
	b := &fakeReplica{Name: "b", Live: "a b", survey: &adminv1.SurveyAgentsResponse{
		Agents: []*adminv1.SurveyedAgent{{Key: "pod 000000000000000a1b", Release: "9.1.0"}}}}
	body := browse(t, a.serve(t), b.serve(t))("", "no replica is connected to: pod x/gone", "Release 9.1.0")
	if strings.Contains(body, "x/moved") || strings.Contains(body, "none has connected") {
		t.Error(body)
	}
	a.Live = "a"
	browse(t, a.serve(t))("", "none has connected since the last start")
}

func TestLongTextsAreFoldedWithoutLoss(t *testing.T) {
	long := strings.Repeat("word ", 38) + "`a command with spaces` " + strings.Repeat("more ", 40)
	got := fold(long)
	if !strings.HasSuffix(got.Start, "spaces` …") || strings.Replace(got.Start+got.Rest, " ……", "", 1) != long {
		t.Errorf("got %q", got)
	}
	if got := fold(long[:250]); got.Rest != "" {
		t.Errorf("a short rest is folded: %q", got)
	}
}

func TestAFailedLookupDeniesNothing(t *testing.T) {
	a := &fakeReplica{Name: "a", Live: "a", identities: []*adminv1.IdentityInUse{},
		revocations: &chanceryv1.ListRevocationsResponse{Revocations: []*chanceryv1.Revocation{{Id: "1"}}}}
	get := browse(t, a.serve(t))
	for _, page := range []string{"identities", "revocations"} {
		body := get(page+"?q=0123456789abcdef01", "It is not known whether", "log could not be searched", "1 more reason")
		if strings.Count(body, "Incomplete.") != 1 {
			t.Error(body)
		}
	}
}
