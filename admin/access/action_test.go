package access

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/audit"
)

func TestAdminRecordsSayWhatChanged(t *testing.T) {
	node := &chanceryv1.Predicate{Node: "east/a"}
	const revoke = `Revoke east/a {"predicate":{"node":"east/a"}} `
	refused := status.Error(codes.FailedPrecondition, "no")
	for _, c := range []struct {
		method      string
		request     any
		err         error
		unconfirmed bool
		want        []string
	}{
		{"Revoke", &chanceryv1.RevokeRequest{Predicate: node}, nil, false, []string{revoke + "pending", revoke + "succeeded"}},
		{"Revoke", &chanceryv1.RevokeRequest{Predicate: node}, refused, false, []string{revoke + "pending", revoke + "failed"}},
		{"Revoke", &chanceryv1.RevokeRequest{Predicate: node}, refused, true, []string{revoke + "pending", revoke + "unknown"}},
		{"Revoke", &chanceryv1.RevokeRequest{Predicate: node}, status.Error(codes.Unavailable, "late"), false,
			[]string{revoke + "pending", revoke + "unknown"}},
		{"Revoke", &chanceryv1.RevokeRequest{DryRun: true}, nil, false, []string{`Revoke  {"dry_run":true} dry-run`}},
		{"ListRevocations", new(chanceryv1.ListRevocationsRequest), nil, false, []string{"ListRevocations   read"}},
		{"ImportTrust", &chanceryv1.ImportTrustRequest{TrustDomain: "b", Bundle: []byte("a file")}, nil, false, []string{
			`ImportTrust b {"trust_domain":"b"} pending`, `ImportTrust b {"trust_domain":"b"} succeeded`,
		}},
	} {
		g, records := newGuard(t)
		info := &grpc.UnaryServerInfo{FullMethod: "/chancery.v1.Admin/" + c.method}
		g.unary(overTLS("alice"), c.request, info, func(ctx context.Context, _ any) (any, error) {
			if err := Audited(ctx, ActorOf, g.log, "a description"); err != nil {
				t.Fatal(err)
			}
			if c.unconfirmed {
				audit.MarkUnconfirmed(ctx)
			}
			return nil, c.err
		})
		var got []string
		for line := range strings.Lines(records()) {
			var r audit.Record
			if err := json.Unmarshal([]byte(line), &r); err != nil || r.Actor != "alice" || r.Event != audit.Admin {
				t.Errorf("%s: %v", line, err)
			}
			got = append(got, fmt.Sprint(r.Action, " ", r.Target, " ", r.Change, " ", r.Outcome))
		}
		if fmt.Sprintf("%q", got) != fmt.Sprintf("%q", c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestAdminRecordsHaveNoPasswordOfAURL(t *testing.T) {
	request := &chanceryv1.ImportTrustRequest{TrustDomain: "https://me:p@ss@example.org/a@b"}
	if d := describe("/chancery.v1.Admin/ImportTrust", request); !strings.Contains(d.Change, "https://xxxxx@example.org/a@b") {
		t.Error(d.Change)
	}
}
