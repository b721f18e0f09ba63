package agent

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
)

// sidecar serves one configured identity.
type sidecar struct {
	users   allowedUsers
	stopped chan struct{}

	// open sets these.
	manager *IdentityManager
	cache   *svidCache
	views   *views
	handler *sidecarHandler
}

func newSidecar(settings *Settings) *sidecar {
	return &sidecar{users: settings.AllowUIDs, stopped: make(chan struct{})}
}

func (s *sidecar) offer(h *Host) { h.Sidecar = s.users }

func (s *sidecar) open(c modeConfig) (err error) {
	c.identities.stopped = s.stopped
	s.cache, err = openCache(c.settings, s, c.identities.Logger)
	if err != nil {
		return c.settings.configError(err)
	}
	s.manager = NewIdentityManager(c.identities)
	s.handler = &sidecarHandler{IdentityManager: s.manager, cache: s.cache, status: c.status}
	s.views = newViews(s.manager, viewsConfig{naming: c.settings.naming})
	bundle, entries := s.cache.load(s.manager.requester.client)
	// The first SVID is served with these CRLs, even if it is not the cached one.
	if bundle != nil && s.manager.Adopt(bundle) == nil && len(entries) == 1 {
		entries[0].restore(s.manager, bundle)
	}
	return nil
}

func (s *sidecar) run(ctx context.Context) error {
	defer close(s.stopped)
	sync := func(ctx context.Context) error { return s.manager.requester.client.Sync(ctx, s.handler) }
	return runAll(ctx, s.manager.Rotator.Run, sync, s.cache.run)
}

func (s *sidecar) cacheEntries() ([]cacheEntry, <-chan struct{}) {
	id, changed := s.manager.Current()
	return []cacheEntry{{id: id}}, changed
}

func (s *sidecar) configure(*sds.Config) {}

func (s *sidecar) attest(_ context.Context, peer socket.Peer) (sds.Source, error) {
	return s.views.current, s.users.Admit(peer)
}

func (s *sidecar) revocationOf(context.Context, socket.Peer) func() bool { return s.manager.revoked }

func (s *sidecar) managers() []*IdentityManager { return []*IdentityManager{s.manager} }

func (s *sidecar) workloads() []workload { return []workload{{IdentityManager: s.manager}} }

func (s *sidecar) ready() error { return s.manager.checkValidity() }

func (s *sidecar) pages() map[string]func() string {
	return map[string]func() string{"/checkpoints": s.manager.checkpoints}
}

func (s *sidecar) describe(_ string, out *adminv1.AgentReport) {
	out.Identities = append(out.Identities, s.manager.describe(""))
}

// allowedUsers lists the Unix users that a sidecar serves, besides root and its own user.
type allowedUsers []uint32

func (all allowedUsers) has(uid uint32) bool {
	return uid == 0 || int(uid) == os.Getuid() || slices.Contains(all, uid)
}

// Admit implements Sidecar.
func (all allowedUsers) Admit(p socket.Peer) error {
	if all.has(p.UID) {
		return nil
	}
	return &sds.Refused{Reason: "uid_not_allowed", Err: fmt.Errorf("uid %d is not in allowUIDs", p.UID)}
}
