package server

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/rotate/servercert"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// relayAs calls the issuance port of the second replica, as another replica would.
func (m *simulatedCA) relayAs(
	own *trust.Identity, staple []byte, caller access.Caller, method string, request, response proto.Message,
) error {
	to := m.Replicas[1]
	conn := must(grpc.NewClient("passthrough:///"+to.Server(),
		servercert.Credentials(own, func(endorsement.Peer) error { return nil }),
		grpc.WithContextDialer(func(ctx context.Context, a string) (net.Conn, error) { return m.visitor.Dial(ctx, "tcp", a) })))
	defer conn.Close()
	ctx := metadata.AppendToOutgoingContext(m.T.Context(), servercert.EndorsementHeader, string(staple),
		roles.RelayReplica, to.Name, roles.RelayMethod, method, "chancery-caller-bin", string(must(json.Marshal(caller))))
	return conn.Invoke(ctx, adminv1.Relay_Call_FullMethodName, request, response)
}

func threeReplicas(w *world.World) *simulatedCA {
	m := newCA(w, "main", 3, "issuanceLog: log", "scopes: [{name: team, idPaths: [/team]}]")
	m.create()
	m.startReplicas()
	time.Sleep(15 * time.Second) // each reads the others' status records
	return m
}

func TestRelayNeedsTheBundleKeyAndOnlyReads(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world.World) {
		m := threeReplicas(w)
		first := m.servers[0]
		own := first.state.own()
		staple := first.distributor.Endorse(own.Leaf())
		call := func(staple []byte, method string) codes.Code {
			admin := access.Caller{Name: alice, Role: roles.Admin}
			return status.Code(m.relayAs(own, staple, admin, method, new(emptypb.Empty), new(emptypb.Empty)))
		}
		const read = chanceryv1.Admin_GetStatus_FullMethodName
		if code := call(staple, read); code != codes.OK {
			t.Fatalf("a replica's call: %s", code)
		}
		for what, staple := range map[string][]byte{
			"no endorsement":        nil,
			"another key's":         endorsement.Staple(endorsement.Sign(must(ca.GenerateKey(ca.Ed25519)), own.Leaf(), false), nil),
			"another certificate's": first.distributor.Endorse(m.servers[2].state.own().Leaf()),
		} {
			if code := call(staple, read); code != codes.PermissionDenied {
				t.Errorf("with %s: %s", what, code)
			}
		}
		reads := regexp.MustCompile(`^(Get|List|Show|Plan|Describe|Diagnose|Explain|Inspect|Compare|Survey|Search|Prove|CopyLog|ExportPolicies)`)
		for service, info := range access.NewServer(first.adminAPI).GetServiceInfo() {
			for _, rpc := range info.Methods {
				if refused := call(staple, "/"+service+"/"+rpc.Name) == codes.PermissionDenied; refused == reads.MatchString(rpc.Name) {
					t.Errorf("%s is refused: %t", rpc.Name, refused)
				}
			}
		}
		serial := fmt.Sprintf("%x", own.Leaf().SerialNumber.Bytes())
		must(first.state.authority.Revoker.Revoke(t.Context(), document.Revocation{Predicate: document.Predicate{Serial: serial}, Time: time.Now()}))
		time.Sleep(15 * time.Second)
		if code := call(staple, read); code != codes.PermissionDenied {
			t.Errorf("with a revoked certificate: %s", code)
		}
	})
}

func TestRelayKeepsTheCallersScope(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world.World) {
		m := threeReplicas(w)
		minter := m.servers[1].adminAPI.More[&adminv1.Mint_ServiceDesc].(adminv1.MintServer)
		for _, id := range []string{"/team/web", "/secret"} {
			must(minter.MintSVID(access.WithCaller(t.Context(), access.Caller{Name: alice, Role: roles.Admin}),
				&adminv1.MintSVIDRequest{SpiffeId: id, Csr: requestFor(must(ca.GenerateKey(ca.P256)))}))
		}
		time.Sleep(5 * time.Second)
		own := m.servers[0].state.own()
		call := func(method string, response proto.Message) error {
			return m.relayAs(own, m.servers[0].distributor.Endorse(own.Leaf()),
				access.Caller{Name: sam, Role: roles.Scoped, Scopes: []string{"team"}}, method, new(emptypb.Empty), response)
		}
		list := new(adminv1.SVIDList)
		m.Check(call(adminv1.Operator_ListSVIDs_FullMethodName, list))
		if got := list.String(); strings.Contains(got, "secret") || !strings.Contains(got, "/team/web") {
			t.Errorf("the team sees %s", got)
		}
		for service, info := range access.NewServer(m.servers[0].adminAPI).GetServiceInfo() {
			for _, rpc := range info.Methods {
				method := "/" + service + "/" + rpc.Name
				if err := call(method, new(emptypb.Empty)); !m.servers[0].access.scopes.Covers(method) &&
					status.Code(err) != codes.PermissionDenied {
					t.Errorf("%s has no rule, and returned %v", method, err)
				}
			}
		}
	})
}

// A replica's old address may lead to another replica, or to a server of another CA.
func TestRelayVerifiesTheCalledReplica(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world.World) {
		m := threeReplicas(w)
		other := newCA(w, "other", 1)
		other.create()
		other.startReplicas()
		real := m.Replicas[2].Server()
		for addresses, want := range map[string]string{
			real: "", m.Replicas[0].Server() + " " + other.Replicas[0].Server() + " " + real: "",
			m.Replicas[0].Server():     "no address of its own",
			m.Replicas[1].Server():     "replica main-1 answers at its address",
			other.Replicas[0].Server(): "cannot ask replica main-2",
		} {
			m.servers[2].state.statusRecords.SetAddresses(strings.Fields(addresses))
			time.Sleep(2 * statusrecord.HeartbeatInterval)
			m.Replicas[0].Do(func() {
				told := ""
				ctx := notice.With(t.Context(), "", func(text string) { told += text })
				all := must(client.DialReplicas(ctx, m.Replicas[0].AdminSocket()))
				defer all.Close()
				if complete := len(all.Reached) == 3; complete != (want == "") || !strings.Contains(told, want) {
					t.Errorf("at %s: reached %d replicas, with the notice %q", addresses, len(all.Reached), told)
				}
			})
		}
	})
}
