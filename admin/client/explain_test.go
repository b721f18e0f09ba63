package client

import (
	"context"
	"net"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

func TestExplainBlamesTheSocketOnlyForItsOwnPermissions(t *testing.T) {
	conn, err := grpc.NewClient("passthrough:admin.sock", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			return nil, &net.OpError{Op: "dial", Net: "unix", Err: syscall.EACCES}
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	got := Explain("admin.sock", conn.Invoke(t.Context(), "/a/b", nil, nil)).Error()
	if !strings.Contains(got, "as the server's user (") || !strings.HasSuffix(got, "permission denied)") {
		t.Errorf("a denied connection: got %q; want the remedy and the cause", got)
	}
	const fromServer = "open state.db: permission denied"
	if got := Explain("admin.sock", status.Error(codes.Unavailable, fromServer)).Error(); got != fromServer {
		t.Errorf("got %q; want %q", got, fromServer)
	}
}
