package svid

import (
	"bytes"
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// staleTokens is a Workload API that returns one token, whatever its expiry.
type staleTokens struct {
	workload.UnimplementedSpiffeWorkloadAPIServer
	svid *workload.JWTSVID
}

func (s staleTokens) FetchJWTSVID(context.Context, *workload.JWTSVIDRequest) (*workload.JWTSVIDResponse, error) {
	return &workload.JWTSVIDResponse{Svids: []*workload.JWTSVID{s.svid}}, nil
}

// TestFetchNeverDeliversAnExpiredJWT uses a token that is still within go-spiffe's leeway.
func TestFetchNeverDeliversAnExpiredJWT(t *testing.T) {
	const id = "spiffe://example.org/web"
	token := tokentest.Sign(t, "p256", "key", jose.ES256,
		map[string]any{"sub": id, "aud": "shop", "exp": time.Now().Add(-time.Second).Unix()})
	dir := pkitest.Must(os.MkdirTemp("", "svid")) // short enough for a socket
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "agent.sock")
	server := grpc.NewServer()
	workload.RegisterSpiffeWorkloadAPIServer(server, staleTokens{svid: &workload.JWTSVID{SpiffeId: id, Svid: token}})
	go server.Serve(pkitest.Must(net.Listen("unix", socket)))
	defer server.Stop()

	var out bytes.Buffer
	cmd := Command()
	cmd.SetArgs([]string{"fetch", "--socket", socket, "--jwt", "--audience", "shop"})
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	err := cmd.ExecuteContext(t.Context())
	if err == nil || !strings.Contains(err.Error(), "JWT-SVID of "+id+" expired") || strings.Contains(out.String(), token) {
		t.Errorf("printed %q, error %v", out.String(), err)
	}
}
