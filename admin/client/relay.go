package client

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/internal/notice"
)

// relayTimeout bounds asking a server for its list of replicas, and then separately connecting to them through it.
const relayTimeout = 3 * time.Second

// dialRelayed connects through a server to the live replicas that the direct connections do not reach. A replica that
// does not answer causes no error: the user gets a notice with the reason, and the command lists that replica as not
// asked.
func dialRelayed(ctx context.Context, through Target, direct []*Conn) (relayed []*Conn) {
	var reached []*Replica
	for _, conn := range direct {
		d := conn.described.Load()
		if d == nil {
			return nil // the command's own call reports why
		}
		reached = append(reached, &Replica{d, conn})
	}
	others := slices.DeleteFunc((&Replicas{Reached: reached}).Unreached(), (*adminv1.ListedReplica).GetDead)
	dial := func(ctx context.Context, l *adminv1.ListedReplica) (*Conn, error) {
		return relayTo(ctx, through, l.GetName())
	}
	conns, errs := Parallel(ctx, others, relayTimeout, dial)
	for i, err := range errs {
		why := status.Convert(err).Message()
		switch status.Code(err) {
		case codes.OK:
			relayed = append(relayed, conns[i])
			continue
		case codes.DeadlineExceeded:
			why = "it does not answer; check that it runs, and that the servers can reach each other"
		}
		notice.Send(ctx, fmt.Sprintf("The server cannot ask replica %s: %s.", others[i].GetName(), why))
	}
	return relayed
}

// relayTo returns a connection whose calls a server passes to a replica. It fails unless the replica answers.
func relayTo(ctx context.Context, through Target, replica string) (*Conn, error) {
	carrier, err := through.Dial(ctx)
	if err != nil {
		return nil, err
	}
	addressed := func(ctx context.Context, method string) context.Context {
		return metadata.AppendToOutgoingContext(ctx, roles.RelayReplica, replica, roles.RelayMethod, method)
	}
	unary := func(ctx context.Context, method string, request, reply any, _ *grpc.ClientConn, _ grpc.UnaryInvoker,
		options ...grpc.CallOption) error {
		return carrier.Invoke(addressed(ctx, method), adminv1.Relay_Call_FullMethodName, request, reply, options...)
	}
	stream := func(ctx context.Context, desc *grpc.StreamDesc, _ *grpc.ClientConn, method string, _ grpc.Streamer,
		options ...grpc.CallOption) (grpc.ClientStream, error) {
		return carrier.NewStream(addressed(ctx, method), desc, adminv1.Relay_Call_FullMethodName, options...)
	}
	// This connection never connects: its interceptors send each call over carrier, as a Relay.Call.
	conn, err := NewConn(replica, "passthrough:///relayed", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUnaryInterceptor(unary), grpc.WithStreamInterceptor(stream))
	if err != nil {
		carrier.Close()
		return nil, err
	}
	conn.Relayed = true
	conn.OnClose = func() { carrier.Close() }
	if _, err := Identify(ctx, conn); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}
