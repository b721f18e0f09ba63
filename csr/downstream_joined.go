package csr

import (
	"context"
	"time"

	"google.golang.org/grpc"
)

// JoinedCluster is the clusterid of a downstream server that joins with a join token. Only DownstreamService and
// FollowService accept it, so such a server gets no SVID from its parent.
const JoinedCluster = "@downstream"

// MethodJoined is the authentication method of such a server: a token signed by its bundle key.
const MethodJoined = "downstream"

// JoinedServers verifies the downstream servers that an admin has added. It is safe for concurrent use.
type JoinedServers interface {
	// Authenticate verifies a token, and sets the ID, Cluster and CredentialID of the result. Errors are of type *Denial.
	Authenticate(ctx context.Context, token string) (Caller, error)
	// MaxLifetime returns the longest lifetime of a cluster's issuers, or 0 if the cluster is unknown.
	MaxLifetime(cluster string) time.Duration
}

// downstreamCall is in the context of the calls that downstream servers make.
type downstreamCall struct{ joined JoinedServers }

// downstreamKey is the context key of a downstreamCall.
type downstreamKey struct{}

// acceptJoined wraps the handlers of a service so that their contexts carry a downstreamCall. The authenticator
// accepts joined servers, and the tokens of a cluster's DownstreamAccount, only in such a context.
func (c DownstreamConfig) acceptJoined(service *grpc.ServiceDesc) *grpc.ServiceDesc {
	for i, m := range service.Streams {
		service.Streams[i].Handler = func(server any, stream grpc.ServerStream) error {
			ctx := context.WithValue(stream.Context(), downstreamKey{}, downstreamCall{c.Joined})
			return m.Handler(server, streamWithContext{stream, ctx})
		}
	}
	return service
}

// byJoinedKey authenticates a joined server.
func byJoinedKey(ctx context.Context, joined JoinedServers, cred callCredentials) (caller, *Denial) {
	who, err := joined.Authenticate(ctx, cred.token)
	if err != nil {
		return caller{remote: cred.remote}, asDenial(err)
	}
	who.Method = MethodJoined
	who.AttestedAt = time.Now()
	return caller{Caller: who, remote: cred.remote}, nil
}
