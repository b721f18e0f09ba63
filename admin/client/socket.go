package client

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/internal/network"
)

// socketTarget is the server on an admin socket. It connects on the first call, whose error Explain makes readable.
func socketTarget(path string) Target {
	return Target{Name: path, Dial: func(context.Context) (*Conn, error) {
		conn, err := NewConn(path, "unix:"+path, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(network.GRPCDialer("unix")))
		if err != nil {
			return nil, fmt.Errorf("connecting to admin socket %s: %w", path, err)
		}
		return conn, nil
	}}
}
