package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	adminclient "github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/rotate/servercert"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// This file lets any replica answer for all. It passes an admin's read-only call to another replica's issuance port,
// with the caller's name, role and scopes.
//
// Both sides require a server's certificate that the current bundle key has endorsed. The called replica runs the RPC
// itself or refuses it, so a call makes one hop. Each call has its own connection. The only calls that are no admin's
// are those of survey.go and published.go.

// callerHeader has the access.Caller, as JSON.
const callerHeader = "chancery-caller-bin"

// Relay is both sides of chancery.v1.Relay.
type Relay struct {
	adminv1.UnimplementedRelayServer
	Authority     *authority.Manager
	StatusRecords *statusrecord.Store
	Own           func() *trust.Identity // the server's certificate, or nil
	Endorse       endorsement.Func
	Revocations   func() *revocation.Set
	Fleet         adminv1.FleetServer // answers the other replicas' Survey, together with Status
	Status        func() (*chanceryv1.GetStatusResponse, error)
	Sealer        *keys.Sealer
	Told          func(version uint64) (lacks bool) // answers the other replicas' Tell
}

// relayHeader returns a header of the incoming call, or "".
func relayHeader(ctx context.Context, name string) string {
	return strings.Join(metadata.ValueFromIncomingContext(ctx, name), ",")
}

// verify checks that the other side of a connection is a replica of this CA.
func (r *Relay) verify(other endorsement.Peer) error {
	doc := r.Authority.Document()
	bundle, err := doc.Bundle(r.Authority.Domain())
	if err != nil {
		return err
	}
	if err := client.VerifyServer(other.Chain, bundle); err != nil {
		return err
	}
	leaf := other.Chain[0]
	if revoked, _ := r.Revocations().Certificate(leaf); revoked {
		return fmt.Errorf("the server's certificate %x is revoked", leaf.SerialNumber)
	}
	return endorsement.Pinned(doc.Of(r.Authority.Domain()).BundleKey.Pin()).Verify(other)
}

// Call passes the call of an admitted caller to another replica.
func (r *Relay) Call(request *adminv1.Relayed, out grpc.ServerStreamingServer[adminv1.Relayed]) error {
	ctx := out.Context()
	replica := relayHeader(ctx, roles.RelayReplica)
	own := r.Own()
	conn, err := r.dial(replica, own, r.verify)
	if err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	defer conn.Close()
	caller, _ := access.CallerOf(ctx)
	ctx = r.outgoing(ctx, own, replica, relayHeader(ctx, roles.RelayMethod), caller)
	in, err := adminv1.NewRelayClient(conn).Call(ctx, request)
	for err == nil {
		var response *adminv1.Relayed
		if response, err = in.Recv(); err == nil {
			err = out.Send(response)
		}
	}
	switch {
	case err == io.EOF:
		out.SetTrailer(metadata.MD{notice.Trailer: in.Trailer().Get(notice.Trailer)})
		return nil
	case status.Code(err) == codes.Unavailable: // the client would blame its own connection
		return status.Error(codes.FailedPrecondition, rpc.Cause(err))
	}
	return err
}

// outgoing returns the context of a call to another replica.
func (r *Relay) outgoing(
	ctx context.Context, own *trust.Identity, replica, method string, caller access.Caller,
) context.Context {
	encoded, _ := json.Marshal(caller) // strings and a number always encode
	return metadata.NewOutgoingContext(ctx, metadata.Pairs(
		roles.RelayReplica, replica, roles.RelayMethod, method, callerHeader, string(encoded),
		servercert.EndorsementHeader, string(r.Endorse(own.Leaf()))))
}

// dial returns a connection that uses the first of a replica's addresses at which a replica answers.
func (r *Relay) dial(
	replica string, own *trust.Identity, verify func(endorsement.Peer) error,
) (*adminclient.Conn, error) {
	published := map[string][]string{}
	for _, n := range r.StatusRecords.All() {
		published[n.Replica] = n.Addresses()
	}
	var state resolver.State
	for _, address := range published[replica] {
		// Skip an address that this replica has too, such as that of a container bridge.
		if !slices.Contains(published[r.StatusRecords.Replica()], address) {
			state.Addresses = append(state.Addresses, resolver.Address{Addr: address})
		}
	}
	switch {
	case own == nil:
		return nil, errors.New("this server has no certificate yet")
	case len(state.Addresses) == 0:
		return nil, errors.New("it has published no address of its own; it may be starting")
	}
	addresses := manual.NewBuilderWithScheme("replica")
	addresses.InitialState(state)
	return adminclient.NewConn(replica, "replica:///replica", grpc.WithResolvers(addresses),
		servercert.Credentials(own, verify), grpc.WithContextDialer(explainingDialer()))
}

// explainingDialer returns a dialer whose errors include the earlier ones, because gRPC reports only the last.
func explainingDialer() func(context.Context, string) (net.Conn, error) {
	dial := network.DirectDialer(new(net.Dialer))
	var mu sync.Mutex
	var failures []string
	return func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := dial(ctx, "tcp", address)
		if err == nil {
			return conn, nil
		}
		mu.Lock()
		defer mu.Unlock()
		failures = append(failures, err.Error())
		return nil, errors.New(strings.Join(failures, "; "))
	}
}

// Desc returns the service that other replicas call. Its handler authenticates the calling replica before it reads the
// request, and then runs the relayed RPC through handlers.
func (r *Relay) Desc(handlers *access.Relayed) *grpc.ServiceDesc {
	serve := func(_ any, stream grpc.ServerStream) error {
		ctx := stream.Context()
		if statement := relayHeader(ctx, publishedHeader); statement != "" {
			return r.serveTold([]byte(statement), stream)
		}
		other, err := servercert.OfCaller(ctx)
		if err == nil {
			err = r.verify(other)
		}
		var caller access.Caller
		if err == nil {
			limits.Authenticated(ctx, "replica")
			err = json.Unmarshal([]byte(relayHeader(ctx, callerHeader)), &caller)
		}
		switch own := r.StatusRecords.Replica(); {
		case err != nil:
			return status.Errorf(codes.PermissionDenied, "only a replica of this CA may relay calls: %v", err)
		case relayHeader(ctx, roles.RelayReplica) != own:
			return status.Errorf(codes.FailedPrecondition, "replica %s answers at its address", own)
		case relayHeader(ctx, roles.RelayMethod) == ownSurvey:
			return r.serveSurvey(stream)
		}
		return handlers.Serve(caller, relayHeader(ctx, roles.RelayMethod), stream)
	}
	desc := adminv1.Relay_ServiceDesc
	desc.Streams = []grpc.StreamDesc{{StreamName: "Call", ServerStreams: true, Handler: serve}}
	return &desc
}

// RelayAddresses returns where other hosts may reach a listener. If it listens on all addresses, those are the host's,
// and then its name.
func RelayAddresses(listener *net.TCPAddr) (all []string) {
	if !listener.IP.IsUnspecified() {
		return []string{listener.String()}
	}
	port := strconv.Itoa(listener.Port)
	networks, _ := net.InterfaceAddrs() // a sandbox may forbid this, which leaves the name
	for _, a := range networks {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
			all = append(all, net.JoinHostPort(n.IP.String(), port))
		}
	}
	name, _ := os.Hostname()
	return append(all, net.JoinHostPort(name, port))
}
