package policyserver

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh/workloadlist"
	"github.com/chancery-project/chancery/policy"
)

func TestExportSendsOnlyTheRequestedPage(t *testing.T) {
	w := newFixture(t, &Config{}, map[string]string{"a.yaml": strictMesh})
	pod := func(i int) policy.Workload {
		return policy.Workload{Namespace: "bank", ServiceAccount: "api", Name: fmt.Sprint("api", i)}
	}
	w.sources.pods.naming = namedPods{pod(3), pod(9)}
	w.run()
	w.until("the set", func(s *policy.Set) bool { return s != nil })
	for i := range 9 {
		w.attachers.All().Share(pod(i))
	}
	admin := context.WithValue(t.Context(), who{}, true)
	q := &chanceryv1.WorkloadQuery{Search: "bank", Cursor: workloadlist.WorkloadKey("bank/api2", new(pod(2)), nil), Limit: 1}
	resp, err := w.Admin.ExportPolicies(admin, &chanceryv1.ExportPoliciesRequest{Query: q})
	if err != nil {
		t.Fatal(err)
	}
	const want = `[{"namespace":"bank","serviceAccount":"api","name":"api3"}]`
	if got := fmt.Sprintf("%s", resp.Workloads); got != want || len(resp.Objects) != 1 {
		t.Errorf("got %s and %d objects; want %s and 1", got, len(resp.Objects), want)
	}
	if s := resp.Summary; len(s.Before) != 3 || len(s.After) != 7 || s.Pods != 11 || s.Accounts != nil {
		t.Errorf("the summary is %v; want 3 before, 7 after, 11 pods and no accounts", s)
	}
	q.Search = strings.Repeat("a", 1025)
	if _, err := w.Admin.ExportPolicies(admin, &chanceryv1.ExportPoliciesRequest{Query: q}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("an oversized search: %v; want InvalidArgument", err)
	}
}
