package ads

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// This file refuses the proxies that cannot run the configuration, and remembers them for the servers' findings.

const (
	// oldestEnvoy is the minor version of the oldest Envoy 1 that gets a configuration. With an older one, a denied
	// client could read from a TCP port, and a revoked peer's connections would stay open.
	oldestEnvoy = 40

	// refusalLasts is how long a refused proxy counts as connected. It tries again within 2 s; see agentAPI.
	refusalLasts = 10 * time.Second
	// maxRefusalNotices leaves room for the agent's other notices.
	maxRefusalNotices = 5
)

// outdatedError says which part of a proxy is too old, and what to do about it.
type outdatedError string

func (e outdatedError) Error() string { return string(e) }

const errOldBootstrap = outdatedError("its bootstrap is too old; write it again with `chancery proxy bootstrap`, " +
	"or a waypoint's manifests with `chancery proxy waypoint NAMESPACE/NAME`")

// checkCurrent returns an outdatedError if the proxy's Envoy or its bootstrap is too old.
//
// An Envoy that reports no version passes, because nothing shows that it is old. A development build counts as the
// release that it leads to.
func (p *Proxy) checkCurrent(node *corev3.Node) error {
	built := node.GetUserAgentBuildVersion().GetVersion()
	v := verifiers.Verifier{Major: int(built.GetMajorNumber()), Minor: int(built.GetMinorNumber())}
	if text := node.GetUserAgentVersion(); text != "" { // the other form that a node can have
		v = verifiers.Parse(verifiers.Envoy + "/" + text)
	}
	switch {
	case v.Major == 1 && v.Minor < oldestEnvoy:
		return outdatedError(fmt.Sprintf("Envoy 1.%d is too old; restart the proxy with Envoy 1.%d or later", v.Minor,
			oldestEnvoy))
	case !p.HasInternalListeners:
		return errOldBootstrap
	}
	return nil
}

// refusals has the last refusal of each workload whose proxy is outdated.
type refusals struct {
	mu         sync.Mutex
	byWorkload map[string]refusal
}

type refusal struct {
	reason outdatedError
	podUID string // empty unless the agent serves a node
	at     time.Time
}

// add records a refusal. It reports whether that is new: the workload had none that lasts, or one for another reason.
func (x *refusals) add(workload, podUID string, reason outdatedError) (first bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.prune()
	if x.byWorkload == nil {
		x.byWorkload = map[string]refusal{}
	}
	last := x.byWorkload[workload]
	x.byWorkload[workload] = refusal{reason, podUID, time.Now()}
	return last.reason != reason
}

// prune forgets the proxies that have stopped trying. The caller holds mu.
func (x *refusals) prune() {
	maps.DeleteFunc(x.byWorkload, func(_ string, r refusal) bool { return time.Since(r.at) >= refusalLasts })
}

// lines describes the refused proxies, sorted by workload.
func (x *refusals) lines() (all []string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.prune()
	for workload, r := range x.byWorkload {
		all = append(all, syncwire.NoticeOutdatedProxy+workload+syncwire.ProxyIsRefused+string(r.reason))
	}
	slices.Sort(all)
	return all
}

// Refusals returns lines for SyncRequest.not_enforcing about the first few outdated proxies.
func (s *Server) Refusals() []string {
	all := s.refusals.lines()
	return all[:min(len(all), maxRefusalNotices)]
}

// RefusedProxies returns why the outdated proxies of a pod are refused, by workload. An empty podUID selects all.
func (s *Server) RefusedProxies(podUID string) map[string]string {
	x := &s.refusals
	x.mu.Lock()
	defer x.mu.Unlock()
	x.prune()
	reasons := map[string]string{}
	for workload, r := range x.byWorkload {
		if podUID == "" || r.podUID == podUID {
			reasons[workload] = string(r.reason)
		}
	}
	return reasons
}
