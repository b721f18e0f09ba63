package agent

import (
	"cmp"
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
)

// sidecar serves one configured identity.
type sidecar struct {
	settings *Settings
	manager  *IdentityManager
	policies *sidecarPolicies
	views    *views
	stopped  chan struct{}
}

func newSidecar(settings *Settings, c IdentityConfig, reg prometheus.Registerer) (*sidecar, error) {
	policies, err := settings.newSidecarPolicies(settings.rulesConfig(c, reg))
	if err != nil {
		return nil, err
	}
	s := &sidecar{settings: settings, policies: policies, stopped: make(chan struct{})}
	c.Client.Policies = policies.client()
	c.stopped = s.stopped
	if policies.labels != nil {
		c.labels = &policies.labels.Failure
	}
	c.cache, err = openCache(settings, s, c.Logger)
	if err != nil {
		return nil, settings.configError(err)
	}
	s.manager = NewIdentityManager(c)
	s.views = newViews(s.manager, viewsConfig{naming: settings.naming})
	bundle, entries := c.cache.load(s.manager.requester.client)
	// The first SVID is served with these CRLs, even if it is not the cached one.
	if bundle != nil && s.manager.Adopt(bundle) == nil && len(entries) == 1 {
		entries[0].restore(s.manager, bundle)
	}
	return s, nil
}

func (s *sidecar) cacheEntries() ([]cacheEntry, <-chan struct{}) {
	id, changed := s.manager.Current()
	return []cacheEntry{{id: id}}, changed
}

func (s *sidecar) configure(c *sds.Config) { c.Also = s.policies.services }

func (s *sidecar) attest(_ context.Context, peer socket.Peer) (sds.Source, error) {
	return s.views.current, s.settings.admit(peer)
}

func (s *sidecar) managers() []*IdentityManager { return []*IdentityManager{s.manager} }

func (s *sidecar) ready() error { return cmp.Or(ready(s.manager), s.policies.ready()) }

func (s *sidecar) pages() map[string]func() string {
	return map[string]func() string{"/checkpoints": s.manager.checkpoints, "/policies": s.policies.String}
}

func (s *sidecar) run(ctx context.Context) error {
	defer close(s.stopped)
	return runAll(ctx, s.manager.Run, s.manager.config.cache.run, s.policies.run)
}
