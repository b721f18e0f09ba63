package client

import (
	"crypto/x509"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
)

// Each renewal returns an SVID that still has other names than the pod, as it would from replicas that disagree.
func TestRenewalsForNamesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leaf := new(x509.Certificate)
		renewals := 0
		p := &podNamesResource{
			served: func() ([]*trust.Identity, <-chan struct{}) {
				return []*trust.Identity{{Chain: []*x509.Certificate{leaf}}}, nil
			},
			renew: func(*x509.Certificate) {
				leaf = new(x509.Certificate)
				renewals++
			},
		}
		pods := []*chanceryv1.PodNames_Pod{{DnsNames: []string{"web.shop.svc"}}}
		p.Receive(&chanceryv1.SyncUpdate{PodNames: &chanceryv1.PodNames{Pods: pods}})
		for _, step := range []struct {
			after time.Duration
			want  int
		}{{0, 10}, {59 * time.Second, 10}, {2 * time.Second, 11}, {time.Hour, 21}} {
			time.Sleep(step.after)
			for range 100 {
				p.Recheck()
			}
			if renewals != step.want {
				t.Fatalf("%d renewals after a further %v; want %d", renewals, step.after, step.want)
			}
		}
	})
}
