package console

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
)

func (r *fakeReplica) ListDownstream(
	context.Context, *adminv1.ListDownstreamRequest,
) (*adminv1.ListDownstreamResponse, error) {
	return &adminv1.ListDownstreamResponse{Clusters: r.clusters}, nil
}

// hundredClusters has one cluster in each state but healthy.
func hundredClusters() (all []*adminv1.DownstreamCluster) {
	in := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(time.Now().Add(d)) }
	const root, evil = "3f2a9c1d77be3f2a9c1d77be", "<b>x\u202e"
	for i := range 100 {
		all = append(all, &adminv1.DownstreamCluster{
			Name: fmt.Sprintf("eu-central-%02d", i), Follows: true, Connected: true, Current: true, Version: "0.4.0",
			LastContact: in(-3 * time.Second), IssuerExpiry: in(100 * time.Hour), Roots: []string{root}, SigningRoot: root,
		})
	}
	x := all[99]
	x.Version = evil
	x.Phase = evil
	x.Waiting = []string{evil}
	x.Roots = []string{evil, root}
	x.AllFindings = 7
	x.Findings = []*adminv1.DownstreamFinding{{Id: evil, Critical: true, Subject: evil, Problem: evil}}
	all[98].LastContact = in(-7 * day)
	all[98].IssuerExpiry = in(-time.Hour)
	all[97].RefusedCrl = "it is too long"
	all[96].Connected = false
	all[95].Current = false
	all[94].Forgotten = in(-time.Hour)
	all[93] = &adminv1.DownstreamCluster{Name: "spiffe://example.org/ns/a/sa/b", CountsUntil: in(time.Hour)}
	return all
}

func TestClustersArePagedWithProblemsFirst(t *testing.T) {
	get := browse(t, (&fakeReplica{Name: "a", Live: "a", clusters: hundredClusters()}).serve(t))
	const counts = "1 critical, 1 silent, 1 warning, 1 unknown, 1 behind, 93 healthy, 1 not following, 1 forgotten"
	get("", "100 downstream clusters", counts, "the health of cluster eu-central-96", "by cluster eu-central-95")
	body := get("clusters", counts, "1–50 of 100", "&lt;b&gt;x", "and 6 more", "it is too long", ">expired<")
	if strings.Contains(body, "<b>") || strings.Contains(body, "\u202e") {
		t.Errorf("a cluster's text is not escaped:\n%s", body)
	}
	if at := strings.Index(body, "eu-central-99"); at < 0 || at > strings.Index(body, "eu-central-00") {
		t.Error("the critical cluster is not first")
	}
	get("clusters?page=2", "has not pinned the bundle key", "Refused since")
	get("clusters?q=silent", "1–1 of 1", "eu-central-98")

	alone := browse(t, (&fakeReplica{Name: "a", Live: "a"}).serve(t))
	if strings.Contains(alone(""), "./clusters") {
		t.Error("a CA without downstream clusters links to their page")
	}
	alone("clusters", "No downstream cluster was reported")
}
