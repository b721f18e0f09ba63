// Package consoletest has a fake replica and a browser, for the tests of the console and of its extensions.
package consoletest

import (
	"cmp"
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/api/syncwire"
)

func init() {
	client.Register("replicas", func(_ context.Context, address string) (all []client.Target, _ error) {
		for name := range strings.SplitSeq(strings.TrimPrefix(address, "replicas://"), ",") {
			all = append(all, client.Target{Name: name, Dial: func(context.Context) (*client.Conn, error) {
				if name == "gone" {
					return nil, errors.New("gone refused the connection")
				}
				return client.NewConn(name, name, grpc.WithTransportCredentials(insecure.NewCredentials()))
			}})
		}
		return all, nil
	})
}

// Address returns an admin address that reaches the listed servers. The one named "gone" cannot be dialed.
func Address(servers ...string) string { return "replicas://" + strings.Join(servers, ",") }

// Replica answers the calls that the console makes for every page. A test embeds it in a type that answers the calls of
// the pages under test. The leader is b.
type Replica struct {
	chanceryv1.UnimplementedAdminServer
	adminv1.UnimplementedOperatorServer
	adminv1.UnimplementedJWTKeysServer
	adminv1.UnimplementedSPIREServer
	adminv1.UnimplementedSecretsServer

	Name, NotReady string
	Live           string // the names of the live replicas; empty for "a b c"
	Problems       []*chanceryv1.GetStatusResponse_Problem
	Refused        uint64                // in the last hour
	NewDomain      string                // of a migration that is in progress, or empty
	Secrets        *adminv1.SecretSurvey // nil for a release that lacks the RPC

	called sync.Map // the full names of methods
}

// Serve serves the replica until the test ends, and returns its address. admin is the type that embeds it, and register
// adds that type's other services.
func (r *Replica) Serve(t *testing.T, admin chanceryv1.AdminServer, register func(*grpc.Server)) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer(grpc.InTapHandle(func(ctx context.Context, info *tap.Info) (context.Context, error) {
		r.called.Store(info.FullMethodName, true)
		return ctx, nil
	}))
	chanceryv1.RegisterAdminServer(g, admin)
	adminv1.RegisterOperatorServer(g, r)
	adminv1.RegisterJWTKeysServer(g, r)
	adminv1.RegisterSPIREServer(g, r)
	adminv1.RegisterSecretsServer(g, r)
	register(g)
	go g.Serve(l)
	t.Cleanup(g.Stop)
	return l.Addr().String()
}

// ViewerCalls returns the methods that were called. It fails the test if a viewer may not call one of them.
func (r *Replica) ViewerCalls(t *testing.T) (methods []string) {
	t.Helper()
	for key := range r.called.Range {
		method := key.(string)
		methods = append(methods, method)
		if role, _ := roles.RoleFor(method); role != roles.Viewer && role != roles.Scoped {
			t.Errorf("the console calls %s, which needs the role %v", method, role)
		}
	}
	return methods
}

// DescribeServer names the replica, its release and the live replicas.
func (r *Replica) DescribeServer(context.Context, *adminv1.DescribeServerRequest) (*adminv1.ServerDescription, error) {
	d := &adminv1.ServerDescription{Replica: r.Name, Release: "9.1.0"}
	if r.Secrets != nil {
		d.Protocol = syncwire.Protocol
	}
	for name := range strings.FieldsSeq(cmp.Or(r.Live, "a b c")) {
		d.Replicas = append(d.Replicas, &adminv1.ListedReplica{Name: name})
	}
	return d, nil
}

// SurveySecrets returns the field Secrets.
func (r *Replica) SurveySecrets(context.Context, *adminv1.SurveySecretsRequest) (*adminv1.SecretSurvey, error) {
	return r.Secrets, nil
}

// ListJWTKeys lists no keys.
func (*Replica) ListJWTKeys(context.Context, *adminv1.ListJWTKeysRequest) (*adminv1.JWTKeyList, error) {
	return new(adminv1.JWTKeyList), nil
}

// ListTrust lists the trust domain example.org, and that of a migration.
func (r *Replica) ListTrust(context.Context, *chanceryv1.ListTrustRequest) (*chanceryv1.ListTrustResponse, error) {
	domains := []*chanceryv1.TrustedDomain{{TrustDomain: "example.org"}}
	if r.NewDomain != "" {
		domains = append(domains, &chanceryv1.TrustedDomain{TrustDomain: r.NewDomain})
	}
	return &chanceryv1.ListTrustResponse{Domains: domains}, nil
}

// GetFollowed says that no SPIRE deployment is followed.
func (*Replica) GetFollowed(context.Context, *adminv1.GetFollowedRequest) (*adminv1.FollowedStatus, error) {
	return new(adminv1.FollowedStatus), nil
}

// GetStatus returns the status that the fields describe. It also lists a replica that is declared dead.
func (r *Replica) GetStatus(context.Context, *chanceryv1.GetStatusRequest) (*chanceryv1.GetStatusResponse, error) {
	replicas := []*chanceryv1.Replica{{Name: "dead", DeclaredDead: timestamppb.Now()}}
	for name := range strings.FieldsSeq(cmp.Or(r.Live, "a b c")) {
		replicas = append(replicas, &chanceryv1.Replica{Name: name})
	}
	var migration *chanceryv1.Rotation
	if r.NewDomain != "" {
		migration = &chanceryv1.Rotation{FromDomain: "example.org", ToDomain: r.NewDomain, Since: timestamppb.Now()}
	}
	return &chanceryv1.GetStatusResponse{Time: timestamppb.Now(), TrustDomain: "example.org", NotReady: r.NotReady,
		Release: "9.1.0", Problems: r.Problems, Rotation: migration,
		Outcomes: []*chanceryv1.GetStatusResponse_Outcome{{Outcome: "DENIED", Hour: r.Refused}},
		Policies: new(chanceryv1.GetStatusResponse_Policies),
		Store:    &chanceryv1.GetStatusResponse_Store{Replica: r.Name, Driver: "b", Replicas: replicas}}, nil
}
