// Package enforcement has the one table of what each kind of proxy does with each restriction. Object statuses,
// findings, `chancery why`, the console and docs/reference/enforcement.md are derived from it.
package enforcement

import "github.com/chancery-project/chancery/kube/dataplane"

// Enforcers lists the columns of the table.
var Enforcers = []dataplane.Enforcer{dataplane.Injected, dataplane.OwnEnvoy, dataplane.Istio, dataplane.Ztunnel,
	dataplane.Waypoint, dataplane.Linkerd, dataplane.Machine, dataplane.None}

// names has each enforcer's heading, and the words for one and for several of its workloads.
var names = map[dataplane.Enforcer][3]string{
	dataplane.Injected: {"Injected Envoy", "pod with an injected Envoy", "pods with an injected Envoy"},
	dataplane.OwnEnvoy: {"Own Envoy", "workload with its own Envoy", "workloads with their own Envoy"},
	dataplane.Istio:    {"Istio's sidecar", "pod with Istio's proxy", "pods with Istio's proxy"},
	dataplane.Ztunnel:  {"ztunnel", "pod with ztunnel", "pods with ztunnel"},
	dataplane.Waypoint: {"Waypoint", "waypoint pod", "waypoint pods"},
	dataplane.Linkerd:  {"Linkerd's proxy", "pod with Linkerd's proxy", "pods with Linkerd's proxy"},
	dataplane.Machine:  {"Machine", "machine", "machines"},
	dataplane.None:     {"No proxy", "pod without a proxy", "pods without a proxy"},
}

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

	// The cell applies only if the Setup has every bit of condition. If not, otherwise applies.
	condition Setup
	otherwise *Cell
}

func enforced(note string) Cell    { return Cell{Outcome: Enforced, Note: note} }
func byHand(note string) Cell      { return Cell{Outcome: Enforced, Note: note, ByHand: true} }
func closes(note string) Cell      { return Cell{Outcome: Closes, Note: note} }
func notEnforced(note string) Cell { return Cell{Outcome: NotEnforced, Note: note} }
func delegated(note string) Cell   { return Cell{Outcome: Delegated, Note: note} }

// when returns a cell that is then if all circumstances of condition hold, and otherwise if not.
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
	cells    map[dataplane.Enforcer]Cell
}

type cells = map[dataplane.Enforcer]Cell

// cell returns an enforcer's cell. What a waypoint does not enforce itself is up to the ztunnel around it.
func (r *Restriction) cell(e dataplane.Enforcer) Cell {
	if c, ok := r.cells[e]; ok || e != dataplane.Waypoint {
		return c
	}
	return r.cells[dataplane.Ztunnel]
}

// On returns what an enforcer does with the restriction.
func (r *Restriction) On(e dataplane.Enforcer, s Setup) Cell {
	c := r.cell(e)
	for c.condition&^s != 0 { // the setup lacks a circumstance that the cell needs
		c = *c.otherwise
	}
	return Cell{Outcome: c.Outcome, Note: c.Note, ByHand: c.ByHand}
}

// MTLSTo returns the row for calls to a server with an enforcer, or nil if it has no proxy.
func MTLSTo(server dataplane.Enforcer) *Restriction {
	switch server {
	case dataplane.Ztunnel, dataplane.Waypoint:
		return MTLSToZtunnel
	case dataplane.Linkerd:
		return MTLSToLinkerd
	case dataplane.None:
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
