// Package svidclient receives X.509-SVIDs from the SPIFFE Workload API, for Chancery's commands. It returns go-spiffe's
// types, but does not use its client, which rejects a whole response that has an ML-DSA key.
package svidclient

import (
	"context"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// maxPause limits the pause before a watch is opened again, which grows by a second with each failure.
const maxPause = 30 * time.Second

// Client is a connection to an agent.
type Client struct{ conn *grpc.ClientConn }

// New returns a client for an address such as unix:///run/agent.sock. It connects on first use.
func New(address string, options ...grpc.DialOption) (*Client, error) {
	target, err := workloadapi.TargetFromAddress(address)
	if err != nil {
		return nil, err
	}
	options = append([]grpc.DialOption{grpc.WithContextDialer(network.GRPCDialer("unix"))}, options...)
	conn, err := grpc.NewClient(target, append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		return nil, err
	}
	return &Client{conn}, nil
}

// Conn returns the connection, for calls to the agent's other services.
func (c *Client) Conn() *grpc.ClientConn { return c.conn }

// Close closes the connection.
func (c *Client) Close() error { return c.conn.Close() }

// ForSelf tells the agent that only this process uses the SVIDs. Rotations then know its program, and stop waiting for
// it once it has exited. The headers are sds.HeaderKeysInMemory and sds.HeaderVerifier.
func ForSelf(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx,
		"chancery-keys-in-memory", "true", "chancery-verifier", verifiers.Self().ID())
}

func (c *Client) open(ctx context.Context) (workload.SpiffeWorkloadAPI_FetchX509SVIDClient, error) {
	ctx = metadata.AppendToOutgoingContext(ctx, "workload.spiffe.io", "true")
	return workload.NewSpiffeWorkloadAPIClient(c.conn).FetchX509SVID(ctx, &workload.X509SVIDRequest{})
}

// Fetch returns the first response.
func (c *Client) Fetch(ctx context.Context) (*workloadapi.X509Context, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.open(ctx)
	if err != nil {
		return nil, err
	}
	response, err := stream.Recv()
	if err != nil {
		return nil, err
	}
	return parse(response)
}

// Watch passes each response and each error to w before it reads the next. It retries until ctx is canceled, or the
// agent rejects the request as invalid.
func (c *Client) Watch(ctx context.Context, w workloadapi.X509ContextWatcher) error {
	for pause := time.Duration(0); ; {
		received, err := c.follow(ctx, w)
		w.OnX509ContextWatchError(err)
		if code := status.Code(err); code == codes.Canceled || code == codes.InvalidArgument {
			return err
		}
		if received {
			pause = 0
		}
		pause = min(pause+time.Second, maxPause)
		if !clock.Sleep(ctx, pause) {
			return ctx.Err()
		}
	}
}

// follow reads one stream until it fails.
func (c *Client) follow(ctx context.Context, w workloadapi.X509ContextWatcher) (received bool, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.open(ctx)
	if err != nil {
		return false, err
	}
	for ; ; received = true {
		response, err := stream.Recv()
		if err != nil {
			return received, err
		}
		if update, err := parse(response); err != nil {
			w.OnX509ContextWatchError(err)
		} else {
			w.OnX509ContextUpdate(update)
		}
	}
}
