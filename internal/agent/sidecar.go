package agent

import (
	"cmp"
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/sds"
)

// sidecar serves one configured identity.
type sidecar struct {
	settings *Settings
	keeper   *Keeper
	policies *sidecarPolicies
	stopped  chan struct{}
}

func newSidecar(s *Settings, c KeeperConfig, cache *svidCache, reg prometheus.Registerer) (*sidecar, error) {
	policies, err := s.newSidecarPolicies(reg, c.Logger, c.programs)
	if err != nil {
		return nil, err
	}
	c.Client.Policies = policies.client()
	k := NewKeeper(c)
	stopped := make(chan struct{})
	k.cache, k.stopped, policies.labelsError = cache, stopped, &k.labelsError
	if cache != nil {
		cache.entries = func() ([]cacheEntry, <-chan struct{}) {
			id, changed := k.Current()
			return []cacheEntry{{id: id}}, changed
		}
		if bundle, entries := cache.load(k.client); len(entries) == 1 {
			entries[0].restore(k, bundle)
		}
	}
	return &sidecar{s, k, policies, stopped}, nil
}

func (s *sidecar) configure(c *sds.Config) {
	source := SourceOf(s.keeper, s.settings.naming)
	c.Also = s.policies.services
	c.Attest = func(_ context.Context, p sds.Peer) (sds.Source, error) { return source, s.settings.admit(p) }
}

func (s *sidecar) keepers() []*Keeper { return []*Keeper{s.keeper} }

func (s *sidecar) ready() error { return cmp.Or(ready(s.keeper), s.policies.ready()) }

func (s *sidecar) pages() map[string]func() string {
	return map[string]func() string{"/checkpoints": s.keeper.checkpoints, "/policies": s.policies.String}
}

func (s *sidecar) run(ctx context.Context) error {
	defer close(s.stopped)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.keeper.Run(ctx) })
	g.Go(func() error { return s.policies.run(ctx) })
	return g.Wait()
}
