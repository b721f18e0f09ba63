package kms

import (
	"context"
	"crypto"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

var errQuota = errors.New("rate exceeded")

// meteredService signs a number of times in each second.
type meteredService struct {
	service
	crypto.Signer
	quota           *rate.Limiter
	signed, refused atomic.Int64
}

func (s *meteredService) open(context.Context, string) (crypto.Signer, error) { return s, nil }
func (s *meteredService) throttled(err error) bool                            { return errors.Is(err, errQuota) }

func (s *meteredService) Sign(io.Reader, []byte, crypto.SignerOpts) ([]byte, error) {
	time.Sleep(10 * time.Millisecond)
	if !s.quota.Allow() {
		s.refused.Add(1)
		return nil, errQuota
	}
	s.signed.Add(1)
	return nil, nil
}

// Three replicas sign as fast as they can for two minutes, which is longer than a signature or a health check waits.
func TestReplicasShareTheQuota(t *testing.T) {
	for name, c := range map[string]struct {
		quota, least, most float64 // what the service allows, and the bounds of the rate that is achieved
	}{
		"whole quota":               {400, 230, 245},
		"other programs use a part": {90, 55, 92},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const seconds = 120
				s := &meteredService{Signer: pkitest.Must(ca.GenerateKey(ca.P256)), quota: rate.NewLimiter(rate.Limit(c.quota), int(c.quota))}
				var wg sync.WaitGroup
				var stores []*Store
				end := time.Now().Add(seconds * time.Second)
				for range 3 {
					store := newStore(pkitest.Must(ParseURI("azurekms:vault=chancery")), s)
					store.ShareQuota(func() int { return 3 })
					stores = append(stores, store)
					key := pkitest.Must(store.Open(t.Context(), "the-key"))
					for range 8 {
						wg.Go(func() {
							for time.Now().Before(end) {
								if _, err := key.Sign(nil, nil, nil); err != nil {
									t.Error(err)
									return
								}
							}
						})
					}
				}
				wg.Wait()
				achieved := float64(s.signed.Load()) / seconds
				promised := 0.0
				for _, store := range stores {
					perSecond, throttled := store.Rate()
					if promised += perSecond; throttled != (c.quota < 240) {
						t.Errorf("throttled: %t", throttled)
					}
				}
				if achieved < c.least || achieved > c.most || promised > achieved*1.05 || s.refused.Load() > s.signed.Load()/10 {
					t.Errorf("%.0f signatures a second, with %d refusals, and deadlines count on %.0f", achieved, s.refused.Load(), promised)
				}
			})
		})
	}
}

func TestThrottledKeyStaysHealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &meteredService{Signer: pkitest.Must(ca.GenerateKey(ca.P256)), quota: rate.NewLimiter(0, 0)}
		store := newStore(pkitest.Must(ParseURI("awskms:region=eu-central-1")), s)
		open := func(ctx context.Context) (crypto.Signer, error) { return store.Open(ctx, "the-key") }
		health := keys.NewHealth(keys.HealthConfig{
			Keys:   func() []keys.Watched { return []keys.Watched{{Name: "issuer", Open: open}} },
			Logger: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(),
		})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		health.Run(ctx)
		time.Sleep(timeout)
		if err := health.Err("issuer"); err != nil || s.refused.Load() < 5 {
			t.Errorf("after %d refusals, the key's health is %v", s.refused.Load(), err)
		}
	})
}
