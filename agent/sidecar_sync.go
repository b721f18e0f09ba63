package agent

import (
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/sync/client"
)

// sidecarHandler is the client.Handler of a sidecar's Sync stream. It adds the cache, and the state of the socket, to
// what the identity's manager handles.
type sidecarHandler struct {
	*IdentityManager
	cache  *svidCache
	status agentStatus
}

var _ client.Renamer = (*sidecarHandler)(nil)

// Applied caches the roots and CRLs.
func (h *sidecarHandler) Applied(u *chanceryv1.SyncUpdate) {
	h.cache.setUpdate(u)
	h.IdentityManager.Applied(u)
}

// Consumers adds the programs and the workloads to the manager's report.
func (h *sidecarHandler) Consumers() (*chanceryv1.ConsumersState, <-chan struct{}) {
	s, changed := h.IdentityManager.Consumers()
	h.status.addEvidence(s, s.GetOwnGeneration())
	return s, changed
}

// Notices returns the fallbacks that are in effect, and then the NotEnforcing messages.
func (h *sidecarHandler) Notices() []string {
	return append(h.IdentityManager.Notices(), h.status.notEnforcing()...)
}

// Names returns the requested trust domains that are unknown, and the requested names in former trust domains.
func (h *sidecarHandler) Names() (unknown, former []string) {
	id := h.identity()
	if id == nil {
		return nil, nil
	}
	return namesOf(h.status.streams(), id.Bundle)
}

// Report answers a server's query.
func (h *sidecarHandler) Report(podUID string) []byte { return h.status.report(podUID) }
