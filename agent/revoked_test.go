package agent

import (
	"context"
	"crypto"
	"crypto/x509"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

// A node agent keeps receiving the extensions' resources and the services' identities for its other pods.
func TestRevokedPodLearnsNothingNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		id := must(trust.ParseID("spiffe://td/ns/foo/sa/web"))
		signer := catest.NewSigner(t, id.Domain())
		issuer := signer.NewIssuer(1)
		var revoked atomic.Bool
		k := &IdentityManager{logger: slog.New(slog.DiscardHandler)}
		k.config.Client.Naming = client.OpenNaming(client.NamingConfig{})
		k.Rotator = rotate.NewRotator(rotate.RotatorConfig{ID: id, Logger: k.logger, Observe: k.observe,
			Issue: func(ctx context.Context, key crypto.Signer) (rotate.Issued, error) {
				if revoked.Load() {
					return rotate.Issued{}, fmt.Errorf("server: %w", &client.Refused{Reason: csr.ReasonRevoked})
				}
				leaf := catest.Issue(t, issuer, signer.Profile, ca.Request{ID: id, PublicKey: key.Public()})
				chain := []*x509.Certificate{leaf, signer.Issuer}
				return rotate.Issued{Chain: chain, Bundle: issuer.Bundle()}, nil
			}})
		ctx, cancel := context.WithCancel(t.Context())
		go k.Rotator.Run(ctx)
		source := newViews(k, viewsConfig{}).current
		must(0, k.config.Client.Naming.Subscribe("bank/db"))
		var ids []string
		for _, step := range []struct {
			revoked bool
			names   int
		}{{false, 1}, {true, 1}, {true, 1}, {false, 4}} {
			revoked.Store(step.revoked)
			time.Sleep(2 * time.Hour) // longer than an SVID's lifetime
			ids = append(ids, fmt.Sprint("spiffe://td/db", len(ids)))
			k.config.Client.Naming.Take([]*chanceryv1.ServiceIdentities{{Service: "bank/db", SpiffeIds: ids}})
			view, _ := source()
			forExtensions, _ := unlessRevoked(k.revoked, source)()
			if len(view.Naming["bank/db"]) != step.names || len(view.Bundles) != 1 ||
				(len(forExtensions.Bundles) == 0) != step.revoked {
				t.Errorf("%+v: SDS has %v and %d bundles, extensions %d", step, view.Naming, len(view.Bundles), len(forExtensions.Bundles))
			}
		}
		k.config.Client.Naming.Take([]*chanceryv1.ServiceIdentities{{Service: "bank/db"}}) // ends the view's goroutine
		cancel()
	})
}
