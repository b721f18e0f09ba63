package publishing

import (
	"sync"

	"github.com/chancery-project/chancery/trust/publish/kube"
)

// sharedCRLs lets every replica see what the leader publishes for Istio's proxies.
type sharedCRLs struct {
	cluster string

	mu      sync.Mutex // guards calls of compute
	compute func() *kube.IstioCRLs
}

func (s *sharedCRLs) current() *kube.IstioCRLs {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.compute()
}

// IstioCRLs returns a function that reports which of a cluster's Istio proxies get CRLs. p may be nil.
func IstioCRLs(p *Publisher) func(cluster string) (ztunnel, sidecars bool) {
	return func(cluster string) (ztunnel, sidecars bool) {
		if p == nil || p.crls == nil || p.crls.cluster != cluster {
			return false, false
		}
		crls := p.crls.current()
		return crls != nil && crls.Ztunnel != "", crls != nil && (crls.Sidecars != "" || crls.SidecarsOnRevocation)
	}
}
