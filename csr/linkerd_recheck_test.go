package csr_test

import (
	"context"
	"encoding/hex"
	"net"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/trust"
)

func TestLinkerdRecheckSeesRevocation(t *testing.T) {
	var revoked revoking
	w := newEndpoint(t, revoked.in)
	_, peers := w.dialLinkerd(new(atomic.Pointer[trust.Identity]))
	var info credentials.TLSInfo
	info.State.PeerCertificates = w.svid(webURI, freshPod("uid-web")).Chain
	ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{}, AuthInfo: info})
	recheck := peers.server.Recheck(ctx)
	for range 2 {
		if err := recheck(); err != nil {
			t.Fatal(err)
		}
	}
	serial := hex.EncodeToString(info.State.PeerCertificates[0].SerialNumber.Bytes())
	revoked.set.Store(revocation.NewSet(nil, []string{serial}, true))
	if _, err := peers.server.Peer(ctx); status.Code(err) != codes.Unauthenticated {
		t.Errorf("Peer with a revoked certificate: %v", err)
	}
	if _, err := peers.server.PolicyPeer(ctx); err != nil || recheck() != nil {
		t.Errorf("a proxy with a revoked certificate lost its policies: %v, %v", err, recheck())
	}
	revoked.set.Store(revocation.NewSet([]string{webURI}, nil, true))
	if err := recheck(); status.Code(err) != codes.PermissionDenied {
		t.Errorf("revoked peer: %v", err)
	}
	if err := peers.server.Recheck(context.Background())(); status.Code(err) != codes.Unauthenticated {
		t.Errorf("peer without a certificate: %v", err)
	}
}
