package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	brokerpb "github.com/spiffe/go-spiffe/v2/exp/proto/spiffe/broker"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/test/process"
)

// TestBrokerOnAMachine makes the test's process the broker of a child process, through a root rotation.
func TestBrokerOnAMachine(t *testing.T) {
	t.Parallel()
	s := NewServer(t, serverYAML{JWT: map[string]any{}})
	s.Start(t)
	s.WaitReady(t)
	admin := func(args ...string) string { return MustRun(t, append(args, "-c", s.Config)...) }
	self, err := os.Executable()
	check(t, err)
	sleep, err := exec.LookPath("sleep")
	check(t, err)
	admin("registration", "create", "--machine", "vm", "--id", "/proxy", "--selector", "path:"+self)
	admin("registration", "create", "--machine", "vm", "--id", "/web", "--selector", "path:"+sleep)
	dir := SocketDir(t)
	metrics := process.FreeAddr(t)
	prefix := "spiffe://" + trustDomain
	writeFile(t, filepath.Join(dir, "agent.yaml"), fmt.Sprintf(`{machine: {stateDir: state}, socket: agent.sock,
  metrics: %q, broker: {socket: broker.sock, ids: [%q]}}`, metrics, prefix+"/proxy"), 0o600)
	token := strings.TrimSpace(admin("join-token", "create", "--name", "vm"))
	StartChancery(t, "agent", dir, "agent", "-c", "agent.yaml", "--join", token).
		WaitHTTP(t, waitTimeout, "http://"+metrics+"/readyz")

	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	address := workloadapi.WithAddr("unix://" + filepath.Join(dir, "agent.sock"))
	Eventually(t, waitTimeout, "the broker has its SVID", func() error {
		svid, err := workloadapi.FetchX509SVID(ctx, address)
		if err != nil {
			return err
		}
		return contains(svid.ID.String(), "/proxy")
	})
	own, err := workloadapi.NewX509Source(ctx, workloadapi.WithClientOptions(address))
	check(t, err)
	defer own.Close()
	conn, err := grpc.NewClient("unix://"+filepath.Join(dir, "broker.sock"), grpc.WithTransportCredentials(
		credentials.NewTLS(tlsconfig.MTLSClientConfig(own, own,
			tlsconfig.AuthorizeID(spiffeid.RequireFromString(prefix+"/machine/vm"))))))
	check(t, err)
	defer conn.Close()
	api := brokerpb.NewAPIClient(conn)
	child := StartProcess(t, ProcessConfig{Name: "web", Path: sleep, Args: []string{"600"}})
	pid, err := anypb.New(&brokerpb.WorkloadPIDReference{Pid: int32(child.PID())})
	check(t, err)
	ref := &brokerpb.WorkloadReference{Reference: pid}
	ctx = metadata.AppendToOutgoingContext(ctx, "broker.spiffe.io", "true")
	Eventually(t, waitTimeout, "the broker gets the child's token", func() error {
		tokens, err := api.FetchJWTSVID(ctx, &brokerpb.FetchJWTSVIDRequest{Reference: ref, Audience: []string{"db"}})
		if err == nil {
			_, err = workloadapi.ValidateJWTSVID(ctx, tokens.GetSvids()[0].GetSvid(), "db", address)
		}
		return err
	})
	subscribe := func(ctx context.Context) brokerpb.API_SubscribeToX509SVIDClient {
		stream, err := api.SubscribeToX509SVID(ctx, &brokerpb.SubscribeToX509SVIDRequest{Reference: ref})
		check(t, err)
		first, err := stream.Recv()
		check(t, err)
		if svids := first.GetSvids(); len(svids) != 1 || svids[0].GetSpiffeId() != prefix+"/web" {
			t.Fatalf("got %d SVIDs, the first for %s", len(svids), svids[0].GetSpiffeId())
		}
		return stream
	}

	brief, unsubscribe := context.WithCancel(ctx)
	subscribe(brief)
	unsubscribe()
	Eventually(t, waitTimeout, "the stream has closed", func() error {
		page, err := process.HTTPGet(http.DefaultClient, "http://"+metrics+"/metrics")
		check(t, err)
		return contains(string(page), `chancery_agent_streams{api="workload_x509_svid"} 1`+"\n")
	})
	admin("rotate", "start", "--root")
	Eventually(t, waitTimeout, "the rotation waits for what the broker holds", func() error {
		gates, _, _ := strings.Cut(admin("rotate", "status"), "later activate")
		return errors.Join(contains(gates, "now   distribute"), contains(gates, fmt.Sprintf("process %d (", child.PID())))
	})
	stream := subscribe(ctx)
	Eventually(t, waitTimeout, "it waits no longer", func() error {
		return contains(admin("rotate", "status"), "done  distribute")
	})
	child.Kill()
	for err = nil; err == nil; {
		_, err = stream.Recv()
	}
	if status.Code(err) != codes.NotFound {
		t.Errorf("after the child has exited: %v", err)
	}
}
