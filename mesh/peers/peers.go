// Package peers exchanges the exports of global Services with the other CAs of a fleet.
//
// Each replica keeps one stream to any replica of each peer, so the parent is not on the path. The local config has the
// peers' addresses. The parent only says which bundle key belongs to which cluster, and the authority document keeps
// that. A root does not tell the clusters apart, so each side requires the endorsement of the other's certificate by
// that key. Both repeat these checks while a stream lasts.
package peers

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/fleet"
	"github.com/chancery-project/chancery/mesh/global"
	"github.com/chancery-project/chancery/rotate/servercert"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

const (
	// heartbeat is how often a server sends an empty change. silence is how long its peer waits for a complete change.
	heartbeat, silence = 3 * time.Second, 10 * time.Second
	// batchCost is the total global.Cost after which a response is sent. maxResponse is the size in bytes that
	// such a response can have.
	batchCost, maxResponse = 2000, 1 << 20
)

// Env holds the parts of a server that an Exchange needs.
type Env struct {
	Group       global.Group // empty if no cluster has opted in
	Domain      trust.Domain
	Authority   *authority.Manager
	Certificate *servercert.Manager // the server's own
	Endorse     endorsement.Func
	Logger      *slog.Logger
}

// Exchange is both sides: it serves the exports of this CA's clusters, and follows those of its peers.
type Exchange struct {
	env      Env
	draining context.Context // canceled by Drain
	// Drain ends the streams of the peers, so that they move to another replica.
	Drain func()

	mu      sync.Mutex
	streams map[string]int // by the calling cluster; guarded by mu
}

// New returns an exchange.
func New(e Env) *Exchange {
	x := &Exchange{env: e, streams: map[string]int{}}
	x.draining, x.Drain = context.WithCancel(context.Background())
	return x
}

// Run follows the peers until ctx is canceled.
func (x *Exchange) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	for _, s := range x.env.Group {
		if !s.Own() {
			wg.Go(func() { x.follow(ctx, s) })
		}
	}
	wg.Wait()
	return nil
}

// pinOf returns the CA pin of a cluster in the fleet, or "".
func (x *Exchange) pinOf(cluster string) string {
	return fleet.PinOf(x.env.Authority.Document().Of(x.env.Domain), cluster)
}

// verifyChain checks that the other side of a connection is a server under the fleet's roots, and that its CA
// has not revoked it.
func (x *Exchange) verifyChain(other endorsement.Peer) error {
	bundle, err := x.env.Authority.Document().Bundle(x.env.Domain)
	if err != nil {
		return err
	}
	if err := client.VerifyServer(other.Chain, bundle); err != nil {
		return err
	}
	leaf := other.Chain[0]
	// The CRLs were verified before they were stored.
	for _, c := range x.env.Authority.Document().Of(x.env.Domain).Hierarchy().CRLs() {
		if lists(c.CRL, leaf) {
			return fmt.Errorf("the server's certificate %x is revoked", leaf.SerialNumber)
		}
	}
	return nil
}

// lists reports whether a CRL revokes a certificate.
func lists(der []byte, leaf *x509.Certificate) bool {
	if !bytes.Contains(der, leaf.SerialNumber.Bytes()) { // parsing each CRL at each heartbeat would be costly
		return false
	}
	crl, err := x509.ParseRevocationList(der)
	if err != nil || !bytes.Equal(crl.AuthorityKeyId, leaf.AuthorityKeyId) {
		return false
	}
	return slices.ContainsFunc(crl.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool {
		return e.SerialNumber.Cmp(leaf.SerialNumber) == 0
	})
}

// verifyCluster checks that the bundle key of a cluster has endorsed the other side.
func (x *Exchange) verifyCluster(other endorsement.Peer, cluster string) error {
	pin := x.pinOf(cluster)
	if pin == "" {
		return errUnlisted
	}
	return endorsement.Verify(other, pin)
}

var errUnlisted = errors.New("the fleet lists no such cluster; it must have joined under that name and have " +
	"mesh.global in its config, and this CA and the parent must have finished `chancery state upgrade`")
