package status

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
)

type wireCluster = adminv1.DownstreamCluster

var clustersNow = time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)

func fromNow(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(clustersNow.Add(d)) }

func healthyCluster(name string, changes ...func(*wireCluster)) *wireCluster {
	c := &wireCluster{
		Name: name, Follows: true, Connected: true, Current: true, LastContact: fromNow(-4 * time.Second), Version: "0.4.0",
		IssuerExpiry: fromNow(72 * time.Hour), Roots: []string{strings.Repeat("a", 40)}, SigningRoot: strings.Repeat("a", 40),
	}
	for _, change := range changes {
		change(c)
	}
	return c
}

func silentFor(d time.Duration) func(*wireCluster) {
	return func(c *wireCluster) {
		c.LastContact = fromNow(-d)
		c.Connected = false
	}
}

func withFinding(id string, critical bool) func(*wireCluster) {
	return func(c *wireCluster) {
		c.Findings = append(c.Findings,
			&adminv1.DownstreamFinding{Id: id, Critical: critical, Subject: "it", Problem: "fails"})
		c.AllFindings++
	}
}

// assessClusters returns what status shows if each replica of a parent gives one of the lists.
func assessClusters(lists ...[]*wireCluster) (*Installation, []health.Finding) {
	in := &Installation{Replicas: make([]ReplicaSummary, len(lists))}
	var answers []*Answer
	for _, list := range lists {
		answers = append(answers, &Answer{State: &health.State{Time: clustersNow, Store: new(health.Store)}, Clusters: list})
	}
	in.AssessClusters(answers)
	return in, JudgeClusters(in.Clusters, clustersNow)
}

func TestOnlyAHealthyClusterLeavesTheParentWithoutProblems(t *testing.T) {
	expired := func(c *wireCluster) { c.IssuerExpiry = fromNow(-time.Minute) }
	for name, c := range map[string]struct {
		cluster     *wireCluster
		state, want string // the findings, or "unknown"
	}{
		"healthy":      {healthyCluster("x"), ClusterHealthy, ""},
		"behind":       {healthyCluster("x", func(c *wireCluster) { c.Current = false }), ClusterBehind, "unknown"},
		"just gone":    {healthyCluster("x", silentFor(time.Second)), ClusterUnknown, "unknown"},
		"hanging":      {healthyCluster("x", func(c *wireCluster) { c.LastContact = fromNow(-2 * time.Minute) }), ClusterUnknown, "unknown"},
		"silent":       {healthyCluster("x", silentFor(11*time.Minute)), ClusterSilent, "warning downstream.silent"},
		"never":        {&wireCluster{Name: "x", Follows: true}, ClusterSilent, "warning downstream.silent"},
		"long gone":    {healthyCluster("x", silentFor(time.Hour), expired), ClusterSilent, "critical downstream.silent"},
		"expired":      {healthyCluster("x", expired), ClusterCritical, "critical downstream.unhealthy"},
		"warning":      {healthyCluster("x", withFinding("a", false)), ClusterWarning, "warning downstream.unhealthy"},
		"unsorted":     {healthyCluster("x", withFinding("a", false), withFinding("b", true)), ClusterCritical, "critical downstream.unhealthy"},
		"unnamed":      {healthyCluster("x", func(c *wireCluster) { c.AllFindings = 3 }), ClusterWarning, "warning downstream.unhealthy"},
		"refused CRL":  {healthyCluster("x", func(c *wireCluster) { c.RefusedCrl = "too long" }), ClusterWarning, "warning downstream.crl"},
		"forgotten":    {healthyCluster("x", withFinding("a", true), func(c *wireCluster) { c.Forgotten = fromNow(0) }), ClusterForgotten, ""},
		"no following": {&wireCluster{Name: "x"}, ClusterNotFollowing, ""},
		"failed, then silent": {healthyCluster("x", withFinding("a", true), silentFor(time.Hour)), ClusterSilent,
			"warning downstream.silent, critical downstream.unhealthy"},
	} {
		in, findings := assessClusters([]*wireCluster{c.cluster})
		got := slices.Repeat([]string{"unknown"}, len(in.Unknown))
		for _, f := range findings {
			got = append(got, fmt.Sprint(f.Severity, " ", f.ID))
		}
		if state := in.Clusters[0].State; state != c.state || strings.Join(got, ", ") != c.want {
			t.Errorf("%s: the state is %s, with %q", name, state, got)
		}
	}
}

func TestTheReplicaWithTheStreamDescribesACluster(t *testing.T) {
	stored := []*wireCluster{healthyCluster("east", silentFor(4*time.Minute))}
	if in, _ := assessClusters(stored, []*wireCluster{healthyCluster("east")}, stored); len(in.Clusters) != 1 ||
		in.Clusters[0].State != ClusterHealthy || len(in.Unknown) > 0 {
		t.Errorf("got %+v", in)
	}
	in := new(Installation)
	in.AssessClusters([]*Answer{{State: &health.State{Store: new(health.Store)}, ClustersErr: errors.New("timeout")}})
	if len(in.Unknown) != 1 {
		t.Errorf("a failed call leaves unknown: %q", in.Unknown)
	}
}

func TestAHundredClustersShareTheirFindings(t *testing.T) {
	var all []*wireCluster
	for i := range 100 {
		c := healthyCluster(fmt.Sprintf("c%02d", i))
		if i >= 97 {
			withFinding(fmt.Sprint("key.failed", i), true)(c)
		} else if i >= 60 {
			silentFor(time.Hour)(c)
		}
		all = append(all, c)
	}
	all[99].Phase = "reissue"
	all[99].Roots = []string{"b", all[99].SigningRoot}
	in, findings := assessClusters(all)
	got := ClusterTable(in.Clusters, 4, clustersNow)
	for _, f := range findings {
		got = append(got, f.Subject+" "+f.Problem)
	}
	const want = `CLUSTER  STATE     LAST CONTACT  VERSION  ISSUER LEFT  ROOTS           PHASE    FINDINGS
c97      critical  4 s ago       0.4.0    3 d          aaaaaaaaaaaa    -        key.failed97
c98      critical  4 s ago       0.4.0    3 d          aaaaaaaaaaaa    -        key.failed98
c99      critical  4 s ago       0.4.0    3 d          aaaaaaaaaaaa b  reissue  key.failed99
c60      silent    1 h ago       0.4.0    3 d          aaaaaaaaaaaa    -        -
and 36 silent, 60 healthy; ` + "`chancery downstream list`" + ` shows all
clusters c60, c61, c62, c63, c64 and 32 more are silent; for example, c60 has not reported since 2026-03-02T11:00:00Z
clusters c97, c98 and c99 report problems; for example, c97 reports "key.failed97: it fails"`
	if strings.Join(got, "\n") != want {
		t.Errorf("got\n%s", strings.Join(got, "\n"))
	}
}

func TestAClustersTextCannotForgeOrWidenTheOutput(t *testing.T) {
	evil := "\x1b[2J\r\nNo problems found.\t\u202e\xff%s\"" + strings.Repeat("é", 400)
	in, findings := assessClusters([]*wireCluster{healthyCluster("x", withFinding(evil, true), func(c *wireCluster) {
		c.Version = evil
		c.Phase = evil
		c.Waiting = []string{evil}
		c.Roots = slices.Repeat([]string{evil}, 16)
		c.Findings[0].Subject = evil
		c.Findings[0].Problem = evil
	})})
	table := ClusterTable(in.Clusters, 1, clustersNow)
	details := in.Clusters[0].Details()
	for _, line := range slices.Concat(table, details, []string{findings[0].Problem}) {
		if strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Errorf("not printable: %q", line)
		}
	}
	if len(table) != 2 || len(table[0]) > 180 || len(findings[0].Problem) > 400 ||
		slices.ContainsFunc(details, func(line string) bool { return !strings.HasPrefix(line, "x: ") }) {
		t.Errorf("got %q, %q and %q", table, details, findings[0].Problem)
	}
}

func TestAListShowsWhatStatusShows(t *testing.T) {
	stopped := silentFor(7 * time.Second)
	lagging := func(critical bool) func(*wireCluster) {
		return func(c *wireCluster) {
			c.Lag = "keeps root a"
			c.LagCritical = critical
		}
	}
	for name, c := range map[string]struct {
		cluster             *wireCluster
		state, cell, detail string
	}{
		"stopped": {healthyCluster("x", stopped), ClusterUnknown, "-", "x: no replica"},
		"silent":  {healthyCluster("x", silentFor(time.Hour)), ClusterSilent, "-", "x: has not reported since"},
		"lagging": {healthyCluster("x", lagging(false)), ClusterBehind, "downstream.lagging", "x: warning downstream.lagging"},
		"a stolen root": {healthyCluster("x", stopped, lagging(true), withFinding("a", false)), ClusterCritical,
			"downstream.lagging +1", "x: critical downstream.lagging: keeps root a"},
	} {
		list := []*wireCluster{c.cluster}
		in, _ := assessClusters(list)
		got := mergeAnswers([]*adminv1.ListDownstreamResponse{{Clusters: list, Replicas: 1}}, clustersNow)
		row := ClusterTable(got, 1, clustersNow)[1]
		details := strings.Join(got[0].Details(), "\n")
		if got[0].State != c.state || in.Clusters[0].State != c.state || !strings.HasSuffix(row, "  "+c.cell) ||
			!strings.HasPrefix(details, c.detail) {
			t.Errorf("%s: status has %s, and the list\n%s\n%s", name, in.Clusters[0].State, row, details)
		}
	}

	// The replica that did not answer may have the stream.
	one := &adminv1.ListDownstreamResponse{Clusters: []*wireCluster{healthyCluster("x", stopped)}, Replicas: 2}
	if got := mergeAnswers([]*adminv1.ListDownstreamResponse{one, one, nil}, clustersNow); got[0].State != ClusterHealthy {
		t.Errorf("got %+v", got)
	}
}

func TestTheLeaderDescribesTheParent(t *testing.T) {
	of := func(leader, connected bool) *adminv1.ParentConnection {
		return &adminv1.ParentConnection{
			Server: "ca:8443", Cluster: "east", Leader: leader, Connected: connected, LastContact: fromNow(-3 * time.Second),
		}
	}
	for want, replicas := range map[string][]*adminv1.ParentConnection{
		"connected, last update 3 s ago":                        {of(false, false), of(true, true), of(false, false)},
		"NOT CONNECTED, last update 3 s ago":                    {of(true, false), nil},
		"connection unknown, because the leader did not answer": {of(false, false)},
	} {
		var answers []*Answer
		for _, p := range replicas {
			answers = append(answers, &Answer{State: &health.State{Time: clustersNow, Store: new(health.Store)}, Parent: p})
		}
		in := new(Installation)
		if in.AssessClusters(answers); in.Parent.Summary(clustersNow) != "ca:8443, as cluster east; "+want {
			t.Errorf("got %q, want %q", in.Parent.Summary(clustersNow), want)
		}
	}
}
