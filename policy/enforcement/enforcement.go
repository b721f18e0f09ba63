// Package enforcement has the one table of what each kind of proxy does with each restriction. Object statuses,
// findings, `chancery why`, the console and docs/reference/enforcement.md are derived from it.
package enforcement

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

// Enforcers lists the columns of the table.
var Enforcers = []Enforcer{Injected, OwnEnvoy, Istio, Ztunnel, Waypoint, Linkerd, Machine, None}

// names has each enforcer's heading, and the words for one and for several of its workloads.
var names = map[Enforcer][3]string{
	Injected: {"Injected Envoy", "pod with an injected Envoy", "pods with an injected Envoy"},
	OwnEnvoy: {"Own Envoy", "workload with its own Envoy", "workloads with their own Envoy"},
	Istio:    {"Istio's sidecar", "pod with Istio's proxy", "pods with Istio's proxy"},
	Ztunnel:  {"ztunnel", "pod with ztunnel", "pods with ztunnel"},
	Waypoint: {"Waypoint", "waypoint pod", "waypoint pods"},
	Linkerd:  {"Linkerd's proxy", "pod with Linkerd's proxy", "pods with Linkerd's proxy"},
	Machine:  {"Machine", "machine", "machines"},
	None:     {"No proxy", "pod without a proxy", "pods without a proxy"},
}

// HasAgent reports whether the enforcer is an Envoy that gets its certificate from an agent.
func (e Enforcer) HasAgent() bool { return e == Injected || e == OwnEnvoy || e == Machine }

// Outcome is what an enforcer does with a restriction. The values appear in JSON.
type Outcome string

// The outcomes.
const (
	Enforced Outcome = "enforced"
	// Closes means that the enforcer cannot evaluate the restriction, and refuses traffic that it would allow.
	Closes      Outcome = "closes"
	NotEnforced Outcome = "notEnforced"
	// Delegated means that another control plane configures the proxy, and Chancery cannot see the result.
	Delegated Outcome = "delegated"
	// Unconfirmed is not in the table. It replaces Enforced for a proxy that the server has no evidence of.
	Unconfirmed Outcome = "unconfirmed"
	// Logged is not in the table either. It replaces Enforced in an advisory row.
	Logged Outcome = "logged"
)

var outcomes = map[Outcome]string{
	Enforced: "enforced", Closes: "closes traffic", NotEnforced: "not enforced", Delegated: "delegated",
	Unconfirmed: "unconfirmed", Logged: "logged",
}

// Setup is a set of the circumstances that cells depend on.
type Setup uint

// The circumstances.
const (
	ServesZtunnel Setup = 1 << iota
	ServesLinkerd
	// InCluster means that the object is in the pod's cluster, where another control plane can read it.
	InCluster
	FailsClosed
	ZtunnelCRLs
	SidecarCRLs
)

// With returns the setup with a circumstance added if it holds.
func (s Setup) With(circumstance Setup, holds bool) Setup {
	if holds {
		return s | circumstance
	}
	return s
}

// Cell is what one enforcer does with one restriction.
type Cell struct {
	Outcome Outcome
	// Note is the reason for any outcome but Enforced, and otherwise a limit. It may then be empty. It is a whole
	// sentence without its capital and full stop: messages print it after a colon, and the manual by itself.
	Note string
	// ByHand is set if the outcome depends on configuration that the user writes and the server cannot see.
	ByHand bool

	// The cell holds only under a condition, if it has one.
	condition Setup
	otherwise *Cell
}

func enforced(note string) Cell    { return Cell{Outcome: Enforced, Note: note} }
func byHand(note string) Cell      { return Cell{Outcome: Enforced, Note: note, ByHand: true} }
func closes(note string) Cell      { return Cell{Outcome: Closes, Note: note} }
func notEnforced(note string) Cell { return Cell{Outcome: NotEnforced, Note: note} }
func delegated(note string) Cell   { return Cell{Outcome: Delegated, Note: note} }

func when(condition Setup, then, otherwise Cell) Cell {
	then.condition = condition
	then.otherwise = &otherwise
	return then
}

// Restriction is a row of the table.
type Restriction struct {
	// Name is a noun phrase for messages.
	Name string
	// Advisory marks a row that restricts no traffic, so that it raises no finding.
	Advisory bool

	section  string // of the manual
	reported string // where the outcomes are shown
	cells    map[Enforcer]Cell
}

type cells = map[Enforcer]Cell

// cell returns an enforcer's cell. What a waypoint does not enforce itself is up to the ztunnel around it.
func (r *Restriction) cell(e Enforcer) Cell {
	if c, ok := r.cells[e]; ok || e != Waypoint {
		return c
	}
	return r.cells[Ztunnel]
}

// On returns what an enforcer does with the restriction.
func (r *Restriction) On(e Enforcer, s Setup) Cell {
	c := r.cell(e)
	for c.condition&^s != 0 {
		c = *c.otherwise
	}
	return Cell{Outcome: c.Outcome, Note: c.Note, ByHand: c.ByHand}
}

// MTLSTo returns the row for calls to a server with an enforcer, or nil if it has no proxy.
func MTLSTo(server Enforcer) *Restriction {
	switch server {
	case Ztunnel, Waypoint:
		return MTLSToZtunnel
	case Linkerd:
		return MTLSToLinkerd
	case None:
		return nil
	}
	return MTLSToEnvoy
}

// CRLs returns the setup in which CRLs are published for ztunnel, or for Istio's sidecars.
func CRLs(ztunnel, sidecars bool) Setup {
	return Setup(0).With(ZtunnelCRLs, ztunnel).With(SidecarCRLs, sidecars)
}

// RevokedPolicy is the name of the DENY policy in which servers list the revoked identities. No Kubernetes object can
// have that name.
const RevokedPolicy = "chancery:revoked-identities"
