package server

import (
	"crypto/tls"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
)

func TestD14OpenAdminStreamsEnd(t *testing.T) {
	t.Parallel()
	s := startRemote(t, "")
	open := map[grpc.ClientStream]string{}
	for why, cert := range map[string]*tls.Certificate{
		"is revoked": s.valid(victor), "expired": s.svid(alice, time.Now().Add(2*time.Second)),
	} {
		conn := s.dial(cert)
		for service, info := range access.NewServer(s.adminAPI).GetServiceInfo() {
			for _, m := range info.Methods {
				if m.IsClientStream || m.IsServerStream {
					desc := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true} // the request is never sent
					open[must(conn.NewStream(t.Context(), desc, "/"+service+"/"+m.Name))] = why
				}
			}
		}
		_, _ = whoAmI(t.Context(), conn) // follows the streams on their connection
	}
	must(s.state.authority.Revoker.Revoke(t.Context(),
		document.Revocation{Predicate: document.Predicate{SPIFFEID: victor}, Time: time.Now()}))
	for stream, why := range open {
		err := stream.RecvMsg(new(emptypb.Empty))
		if status.Code(err) != codes.Unauthenticated || !strings.Contains(err.Error(), why) {
			t.Errorf("got %v, want %q", err, why)
		}
	}
	if len(open) != 6 {
		t.Errorf("%d streams were opened", len(open))
	}
}

func TestViewerCannotFillTheAuditLog(t *testing.T) {
	t.Parallel()
	s := startRemote(t, "jwt: {}\n")
	conn := s.dial(s.valid(victor))
	byVictor := func(r audit.Record) bool { return r.Actor == victor }
	plan := func(p *chanceryv1.Predicate) error {
		_, err := adminv1.NewOperatorClient(conn).PlanRevocation(t.Context(), &chanceryv1.RevokeRequest{Predicate: p})
		return err
	}
	long := strings.Repeat("<", 1_000_000)
	for _, p := range []*chanceryv1.Predicate{{Serial: long}, {SpiffeId: long}, {Node: long}} {
		if err := plan(p); err == nil || len(err.Error()) > 4096 {
			t.Errorf("an invalid predicate gets %.200v", err)
		}
	}
	if n := len(s.audited(byVictor)); n > 0 {
		t.Errorf("invalid predicates caused %d records", n)
	}
	for i := range 70 {
		must(0, plan(&chanceryv1.Predicate{SpiffeId: fmt.Sprint("spiffe://cluster.local/a", i)}))
	}
	callAll := func() int {
		for service, info := range access.NewServer(s.adminAPI).GetServiceInfo() {
			for _, m := range info.Methods {
				if role, _ := roles.RoleFor("/" + service + "/" + m.Name); role == roles.Viewer {
					_ = callEmpty(t.Context(), conn, "/"+service+"/"+m.Name)
				}
			}
		}
		return len(s.audited(byVictor))
	}
	first := callAll()
	second := callAll()
	if first < 60 || first > 100 || second != first {
		t.Errorf("the viewer has %d records, and after repeating every RPC %d", first, second)
	}
	if size := must(os.Stat(s.state.settings.AuditLog)).Size(); size > 64<<10 {
		t.Errorf("the audit log has %d bytes", size)
	}
}
