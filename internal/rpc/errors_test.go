package rpc

import (
	"errors"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

func TestPlainKeepsOnlyTheCauseAndTheCode(t *testing.T) {
	t.Chdir(t.TempDir())
	conn, err := grpc.NewClient("unix:none.sock", grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for want, err := range map[string]error{
		"no such file or directory": conn.Invoke(t.Context(), "/a/b", nil, nil),
		"the store is down":         status.Error(codes.Unavailable, "the store is down"),
		"not from gRPC":             errors.New("not from gRPC"),
	} {
		if got := Plain(err); got.Error() != want || status.Code(got) != status.Code(err) {
			t.Errorf("%v: got %q with code %s, want %q", err, got, status.Code(got), want)
		}
	}
}
