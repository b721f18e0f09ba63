package fleet

import (
	"context"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/syncwire"
)

// The headers of a downstream server's stream.
const (
	// protocolHeader has the number of its protocol. A request would be too late, because the parent sends first.
	protocolHeader = "chancery-protocol"
	// deltasHeader asks for deltas. Without it, a 0.9.0 parent sends the whole state each time.
	deltasHeader = "chancery-deltas"
)

// withHeaders returns the context in which a downstream server opens its stream.
func withHeaders(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, protocolHeader, strconv.Itoa(syncwire.Protocol), deltasHeader, "1")
}

// checkProtocol refuses the stream of a downstream server that is too old.
func checkProtocol(ctx context.Context) error {
	var number uint64
	for _, text := range metadata.ValueFromIncomingContext(ctx, protocolHeader) {
		number, _ = strconv.ParseUint(text, 10, 32) // a malformed number counts as none
	}
	if err := syncwire.Numbered(uint32(number)).Check("downstream server"); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	return nil
}
