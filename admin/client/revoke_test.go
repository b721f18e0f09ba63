package client

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
)

// replica is one of the servers a, b and c. Each has two agents.
type replica struct {
	chanceryv1.UnimplementedAdminServer
	adminv1.UnimplementedOperatorServer
	name         string
	acknowledged uint32
	published    *chanceryv1.PublishedCRLs
	down, hidden bool
	serverNode   string
}

func (r *replica) PlanRevocation(context.Context, *chanceryv1.RevokeRequest) (*chanceryv1.RevokeResponse, error) {
	return &chanceryv1.RevokeResponse{ServerNode: r.serverNode}, nil
}

func (r *replica) DescribeServer(context.Context, *adminv1.DescribeServerRequest) (*adminv1.ServerDescription, error) {
	return &adminv1.ServerDescription{Replica: r.name, Release: "devel", Replicas: []*adminv1.ListedReplica{
		{Name: "a"}, {Name: "b"}, {Name: "c"}, {Name: "forgotten", Dead: true},
	}}, nil
}

func (r *replica) Revoke(context.Context, *chanceryv1.RevokeRequest) (*chanceryv1.RevokeResponse, error) {
	return &chanceryv1.RevokeResponse{Agents: 2, Acknowledged: r.acknowledged, Published: r.published}, nil
}

func (r *replica) ListRevocations(context.Context, *chanceryv1.ListRevocationsRequest) (*chanceryv1.ListRevocationsResponse, error) {
	return &chanceryv1.ListRevocationsResponse{
		Revocations: []*chanceryv1.Revocation{{}}, Agents: 2, Acknowledged: r.acknowledged, Published: r.published,
	}, nil
}

// serve returns the address of three healthy replicas, after a change to them.
func serve(t *testing.T, change func(a, c *replica)) string {
	var all []*replica
	for _, name := range []string{"a", "b", "c"} {
		all = append(all, &replica{name: name, acknowledged: 2, published: &chanceryv1.PublishedCRLs{Number: 7}})
	}
	change(all[0], all[2])
	var targets []Target
	for _, r := range append(all, all[1]) { // b has two addresses
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		g := grpc.NewServer()
		chanceryv1.RegisterAdminServer(g, r)
		adminv1.RegisterOperatorServer(g, r)
		go g.Serve(l)
		t.Cleanup(g.Stop)
		if r.hidden {
			continue
		}
		targets = append(targets, Target{Name: r.name, Dial: func(context.Context) (*Conn, error) {
			if r.down {
				return nil, errors.New("refused")
			}
			return NewConn(r.name, l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		}})
	}
	Register("replicas", func(context.Context, string) ([]Target, error) { return targets, nil })
	return "replicas://all"
}

func TestRevocationIsCompleteOnlyAtTheAgentsOfEveryReplica(t *testing.T) {
	for name, x := range map[string]struct {
		change               func(a, c *replica)
		agents, acknowledged uint32
		incomplete, unknown  string
	}{
		"healthy":        {func(_, _ *replica) {}, 6, 6, "", ""},
		"own agent lags": {func(a, _ *replica) { a.acknowledged = 1 }, 6, 5, "1 of 2 connected agents of replica a", ""},
		"an agent lags":  {func(_, c *replica) { c.acknowledged = 1 }, 6, 5, "1 of 2 connected agents of replica c", ""},
		"older CRLs":     {func(_, c *replica) { c.published.Number = 6 }, 6, 4, "replica c has not published CRL number 7", ""},
		"newer CRLs":     {func(_, c *replica) { c.published.Number = 8 }, 6, 6, "", ""},
		"lacks a key":    {func(_, c *replica) { c.published.Gaps = []string{"no key"} }, 6, 6, "replica c: no key", ""},
		"down":           {func(_, c *replica) { c.down = true }, 4, 4, "replica c, which did not answer", ""},
		"not named":      {func(_, c *replica) { c.hidden = true }, 4, 4, "", "the agents of replica c, which the server could not ask"},
	} {
		address := serve(t, x.change)
		_, revoked, err := Revoke(t.Context(), address, &chanceryv1.RevokeRequest{Wait: durationpb.New(DefaultRevokeWait)})
		_, listed, listErr := ListRevocations(t.Context(), address)
		if err = errors.Join(err, listErr); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		says := func(lines []string, want string) bool {
			return (len(lines) == 0) == (want == "") && strings.Contains(strings.Join(lines, "\n"), want)
		}
		for _, d := range []Delivery{revoked, listed} {
			counted := d.Agents == x.agents && d.Acknowledged == x.acknowledged
			if !counted || !says(d.Incomplete(), x.incomplete) || !says(d.Unknown, x.unknown) {
				t.Errorf("%s: %+v", name, d)
			}
		}
	}
}

func TestAPlanNamesANodeOnWhichAnyReplicaHasRun(t *testing.T) {
	for _, node := range []string{"", "n3"} {
		address := serve(t, func(_, c *replica) { c.serverNode = node })
		plan, _, err := PlanRevocation(t.Context(), address, &chanceryv1.RevokeRequest{DryRun: true})
		if err != nil || plan.GetServerNode() != node {
			t.Errorf("got %v and %v, want the node %q", plan, err, node)
		}
	}
}

func TestAgentsAreUnknownToACallerThatDoesNotWait(t *testing.T) {
	_, d, err := Revoke(t.Context(), serve(t, func(_, c *replica) { c.acknowledged = 0 }), new(chanceryv1.RevokeRequest))
	if err != nil || len(d.Incomplete()) > 0 || len(d.Unknown) != 1 {
		t.Errorf("%+v, %v", d, err)
	}
}
