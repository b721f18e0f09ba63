// Package dataplane recognizes which kind of proxy a pod runs, and whether the pod asked for one. The table in
// health/enforcement says what each kind enforces.
package dataplane

// Enforcer is what stands between a workload and the network. The values appear in JSON.
type Enforcer string

// The enforcers.
const (
	Injected Enforcer = "injectedEnvoy"
	OwnEnvoy Enforcer = "ownEnvoy"
	Istio    Enforcer = "istio" // a sidecar, gateway or waypoint that istiod configures
	Ztunnel  Enforcer = "ztunnel"
	Waypoint Enforcer = "waypoint" // an Envoy behind ztunnel that an agent configures
	Linkerd  Enforcer = "linkerd"
	Machine  Enforcer = "machine"
	None     Enforcer = "none"
)

// HasAgent reports whether the enforcer is an Envoy that gets its certificate from an agent.
func (e Enforcer) HasAgent() bool { return e == Injected || e == OwnEnvoy || e == Machine }
