package server

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	reflection "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/server/adminapi"
)

// Only root and the server's own user get a response, and the audit log names the caller.
func TestD14AdminSocket(t *testing.T) {
	dir := t.TempDir()
	text := strings.Replace(minimal, "state/state.db", "state.db", 1) + "issuanceLog: ''\n"
	s, err := parseConfig([]byte(text), filepath.Join(dir, "server.yaml"), nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := Init(t.Context(), s, t.Output()); err != nil {
		t.Fatal(err)
	}
	st, err := store.OpenSQLite(t.Context(), s.State.SQLite)
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close()
	sealer, err := keys.LoadSealer(s.State.SealingKey)
	if err != nil {
		t.Fatal(err)
	}
	log, err := audit.Open(s.AuditLog)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	a, err := authority.Open(t.Context(), authority.Config{
		Domain: s.Storage.domain, Store: st, Sealer: sealer, Log: log, Logger: discard, Profiles: []*ca.Profile{s.profile},
	})
	if err != nil {
		t.Fatal(err)
	}

	admin := adminapi.Service{
		Authority: a, Log: log, More: map[*grpc.ServiceDesc]any{&adminv1.Operator_ServiceDesc: withRelease{}},
	}
	for name, ctx := range map[string]context.Context{
		"another user": peer.NewContext(t.Context(), &peer.Peer{AuthInfo: socket.Info{Peer: socket.Peer{UID: 54321}}}),
		"nobody":       t.Context(),
	} {
		if _, err := admin.GetAuthorities(ctx, nil); status.Code(err) != codes.PermissionDenied {
			t.Errorf("%s: got %v, want PermissionDenied", name, err)
		}
		if _, err := admin.GetStatus(ctx, nil); status.Code(err) != codes.PermissionDenied {
			t.Errorf("%s: status gives %v, want PermissionDenied", name, err)
		}
	}

	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	l, err := access.Listen(s.Storage.AdminSocket())
	if err != nil {
		t.Fatal(err)
	}
	go func() { ended <- access.Serve(ctx, l, admin) }()
	if info, err := os.Stat(s.Storage.AdminSocket()); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the socket has mode %v (%v), want 0600", info.Mode(), err)
	}
	var resp *chanceryv1.GetAuthoritiesResponse
	err = Target{Settings: s}.EitherWay(t.Context(), func() error { return store.ErrLocked }, func(ctx context.Context, c chanceryv1.AdminClient) (err error) {
		resp, err = c.GetAuthorities(ctx, &chanceryv1.GetAuthoritiesRequest{})
		return err
	})
	if err != nil || len(resp.GetDomains()) != 1 || len(resp.GetDomains()[0].GetAuthorities()) != 2 {
		t.Errorf("got %v, %v", resp, err)
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	lines, err := os.ReadFile(s.AuditLog)
	if err != nil || bytes.Count(lines, []byte(`"detail":"authority show"`)) != 1 {
		t.Errorf("the audit log has not one line of it (%v):\n%s", err, lines)
	}
}

func TestAdminSocketHasReflection(t *testing.T) {
	t.Parallel()
	s := startRemote(t, "")
	stream := must(reflection.NewServerReflectionClient(s.socket()).ServerReflectionInfo(t.Context()))
	for service := range access.NewServer(s.adminAPI).GetServiceInfo() {
		must(0, stream.Send(&reflection.ServerReflectionRequest{
			MessageRequest: &reflection.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: service},
		}))
		if answer := must(stream.Recv()); answer.GetFileDescriptorResponse() == nil {
			t.Errorf("%s: %v", service, answer)
		}
	}
}

func TestOnlyACommandThatIsTooOldIsRefused(t *testing.T) {
	t.Parallel()
	c := adminv1.NewOperatorClient(startRemote(t, "").socket())
	for _, protocol := range []uint32{0, syncwire.Protocol, syncwire.Protocol + 1} {
		d, err := c.DescribeServer(t.Context(), &adminv1.DescribeServerRequest{Protocol: protocol})
		if d.GetProtocol() != syncwire.Protocol {
			t.Errorf("protocol %d: got %v, %v", protocol, d, err)
		}
	}
	_, err := c.DescribeServer(t.Context(), &adminv1.DescribeServerRequest{Protocol: syncwire.OldestProtocol - 1})
	if st := status.Convert(err); st.Code() != codes.FailedPrecondition ||
		!strings.Contains(st.Message(), "upgrade the command to 0.9.0") {
		t.Errorf("an older command: %v", err)
	}
}

// withRelease is the least that a command accepts as a server's description.
type withRelease struct {
	adminv1.UnimplementedOperatorServer
}

func (withRelease) DescribeServer(context.Context, *adminv1.DescribeServerRequest) (*adminv1.ServerDescription, error) {
	return &adminv1.ServerDescription{Release: "devel"}, nil
}
