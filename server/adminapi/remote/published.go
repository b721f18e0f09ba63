package remote

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// This file carries the calls of package handover: a replica tells another which version of the document it has
// published. The other may have missed a change of roots, so neither verifies the other's certificate. A MAC by the
// sealing key authenticates the statement instead. The statement is no secret, and a replay affects only a replica that
// lacks that version.

// publishedHeader has the version, in eight bytes, and the MAC.
const publishedHeader = "chancery-published-bin"

// errLacks is the answer of a replica that has not published the version.
var errLacks = status.Error(codes.OutOfRange, "this replica has not published that version")

// publishedText returns the input of the MAC for a receiver.
func (r *Relay) publishedText(replica string, version uint64) []byte {
	return fmt.Appendf(nil, "chancery published version v1\n%s\n%s\n%d\n", r.Authority.Domain(), replica, version)
}

// Tell tells another replica that this one has published a version, and reports whether the other lacks it.
func (r *Relay) Tell(ctx context.Context, replica string, version uint64) (lacks bool, _ error) {
	conn, err := r.dial(replica, r.Own(), func(endorsement.Peer) error { return nil })
	if err != nil {
		return false, err
	}
	defer conn.Close()
	statement := append(binary.BigEndian.AppendUint64(nil, version), r.Sealer.MAC(r.publishedText(replica, version))...)
	ctx = metadata.NewOutgoingContext(ctx, metadata.Pairs(publishedHeader, string(statement)))
	err = conn.Invoke(ctx, adminv1.Relay_Call_FullMethodName, new(adminv1.Relayed), new(adminv1.Relayed))
	switch {
	case errors.Is(err, errLacks):
		return true, nil
	case status.Code(err) == codes.PermissionDenied: // another call would be refused too
		return false, nil
	}
	return false, err
}

// serveTold answers Tell.
func (r *Relay) serveTold(statement []byte, stream grpc.ServerStream) error {
	var version uint64
	n, err := binary.Decode(statement, binary.BigEndian, &version)
	switch {
	case err != nil || !r.Sealer.CheckMAC(r.publishedText(r.StatusRecords.Replica(), version), statement[n:]):
		return status.Error(codes.PermissionDenied, "the statement is not from this CA, or not for this replica")
	case r.Told(version):
		return errLacks
	}
	return stream.SendMsg(new(adminv1.Relayed))
}
