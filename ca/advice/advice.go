// Package advice builds the commands that replace a root or shut out a thief. The right command depends on the CA's
// state, and the wrong one cannot be undone, so findings, errors and reports take their text from here.
package advice

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// reconnectTime lets agents, which wait up to 30 s between attempts, reconnect and get a new root.
const reconnectTime = time.Minute

// Setup is the part of a server's config on which advice depends. With the zero value, commands have placeholders.
type Setup struct {
	// PeerRefresh is how often federated peers fetch the bundle. It is 0 without a bundle endpoint.
	PeerRefresh time.Duration
	Siblings    bool // other CAs share the root
	// ParentAddress and Cluster are set if the CA follows a parent, and ByAccount if it has no join token there.
	ParentAddress, Cluster string
	ByAccount              bool
}

// CA gives advice for one CA.
type CA struct {
	Setup
	State *document.DomainState
}

// Remedy is a command, with what an admin must know before running it.
type Remedy struct {
	Command  string
	AtParent bool
	Caution  string // whole sentences; may be empty
}

// String returns the remedy as sentences. The caution comes first, so that nobody acts before reading it.
func (r Remedy) String() string {
	run := "Run"
	if r.AtParent {
		run = "At the parent, run"
	}
	return sentences(r.Caution, fmt.Sprintf("%s `%s`.", run, r.Command))
}

// after returns the remedy with a sentence before its caution.
func (r Remedy) after(first string) Remedy {
	r.Caution = sentences(first, r.Caution)
	return r
}

func sentences(all ...string) string {
	return strings.Join(slices.DeleteFunc(all, func(s string) bool { return s == "" }), " ")
}

// Deadline returns the shortest deadline with which a compromise rotation cuts off no healthy agent or federated peer.
func (c CA) Deadline() time.Duration {
	refresh := c.PeerRefresh
	hasPeers := func(x document.DownstreamServer) bool { return x.Inventory.Endpoint && x.Forgotten.IsZero() }
	if slices.ContainsFunc(c.State.Downstream, hasPeers) {
		refresh = max(refresh, document.DefaultRefreshHint) // a cluster does not report its refresh hint
	}
	return reconnectTime + refresh
}

// activeRoot returns the root of the active issuer, or nil.
func (c CA) activeRoot() *document.Authority {
	for _, a := range c.State.Authorities {
		if a.Kind == document.KindIssuer && a.State == document.StateActive {
			return c.State.Authorities.Get(document.KindRoot, a.RootID())
		}
	}
	return nil
}

// externalRoot reports whether the key of the active root is kept elsewhere. In a cluster, that is the parent's view.
func (c CA) externalRoot() bool {
	if p := c.State.Parent; p != nil {
		root := p.Root(p.Active)
		return root != nil && root.Signer != ""
	}
	root := c.activeRoot()
	return root != nil && !root.HasKey()
}

// newRoot returns the flag that names the next root, with a leading space, and what that choice means.
func (c CA) newRoot() (flag, caution string) {
	switch {
	case c.Siblings && c.State.Parent == nil:
		return " --new-root FILE", "FILE is the next root, to which the siblings must move too."
	case c.externalRoot():
		return " --new-root generate", "The CA leaves its external root for one that it generates. To move to " +
			"another external root, pass that root's file in place of `generate`."
	}
	return "", ""
}

// ReplaceRoot returns the remedy for certificates that must be invalid before they expire, although no key is stolen.
func (c CA) ReplaceRoot() Remedy {
	flag, caution := c.newRoot()
	return Remedy{"chancery rotate start --root --now" + flag, c.State.Parent != nil, caution}
}

// ReplaceStolen returns the remedy for this CA's stolen keys. It declares an external root stolen only if that is
// already tainted.
func (c CA) ReplaceStolen() Remedy {
	name := cmp.Or(c.Cluster, "NAME")
	if c.State.Parent != nil && !c.ByAccount {
		return c.addStolen(name, cmp.Or(c.ParentAddress, "HOST:PORT"))
	}
	r := c.leaveRoot()
	if c.State.Parent != nil {
		return r.after(forgetFirst(name)) // the parent's status then advises a deadline
	}
	r.Command = WithDeadline(r.Command, c.Deadline())
	if c.Deadline() > reconnectTime {
		r.Caution += " The deadline gives federated peers time to fetch the new root."
	}
	return r
}

// leaveRoot returns the start of a compromise rotation, without a deadline.
func (c CA) leaveRoot() Remedy {
	flag, choice := c.newRoot()
	r := Remedy{StolenRoot + flag, c.State.Parent != nil, sentences(choice, permanent)}
	root := c.activeRoot()
	if rootIsSafe := c.externalRoot() && (root == nil || root.Tainted == nil); rootIsSafe {
		r.Command = "chancery rotate start --issuer --reason compromised" + flag
		r.Caution = sentences(choice, readmissible)
	}
	return r
}

// What a compromise rotation gives up.
const (
	permanent    = "The next command cannot be undone: the old root never returns."
	readmissible = "Have the root's CA revoke the stolen issuer, and every credential that gets another. The next " +
		"command cannot be undone: the external root is barred until that issuer has expired and you have readmitted " +
		"it."
)

// ShutOut returns the parent's remedy for the stolen keys of a downstream server. x is nil if it does not follow.
func (c CA) ShutOut(x *document.DownstreamServer) Remedy {
	switch {
	case x == nil:
		return c.ReplaceStolen().after("First remove it from `issuers`, or the thief gets an issuer under the new " +
			"root.")
	case x.Join != nil:
		return c.addStolen(c.State.Downstream.Name(x), "HOST:PORT").after(addressHint).after(recoverFirst)
	case x.Forgotten.IsZero():
		return c.ReplaceStolen().after(forgetFirst(c.State.Downstream.Name(x)))
	}
	return c.ReplaceStolen()
}

const recoverFirst = "If the thief has the cluster's state, as a copy does, first recover the cluster " +
	"(docs/security/stolen-server.md)."

const addressHint = "For `--server`, use `parent.chancery.server` from the cluster's config."

func forgetFirst(name string) string {
	return "If the thief can still get a token of the cluster's service account, first run `chancery downstream " +
		"forget " + name + "` at the parent."
}

// addStolen returns the command that refuses a cluster's credential and replaces the root.
func (c CA) addStolen(name, address string) Remedy {
	r := c.leaveRoot()
	flag, _ := c.newRoot()
	r.Command = fmt.Sprintf("chancery downstream add %s --server %s --stolen%s", name, address, flag)
	return r
}

// Readmit returns the parent's remedy for a forgotten downstream server that should return. It never readmits a
// credential from before a compromise, because a copy of the cluster would return with it.
func (c CA) Readmit(x *document.DownstreamServer) Remedy {
	name := c.State.Downstream.Name(x)
	allow := Remedy{Command: "chancery downstream allow " + name}
	switch {
	case c.MayBeStolen(x):
		return Remedy{
			Command: fmt.Sprintf("chancery downstream add %s --server HOST:PORT --replace", name),
			Caution: "A key was declared stolen after the cluster got its credential, so it needs a new join token. " +
				addressHint,
		}
	case x.Join == nil && !c.lastCompromise().IsZero():
		allow.Caution = "A key of this fleet was declared stolen. If it was this cluster's, first make sure that the " +
			"thief gets no more tokens of its service account."
	default:
		allow.Caution = "The next command also lets any copy of the cluster return. If its keys may be stolen, follow " +
			"docs/clusters/downstream.md#a-clusters-stolen-keys instead."
	}
	return allow
}

// MayBeStolen reports whether a key was declared stolen after a cluster got its join token. The declaration does not
// say whose key that was.
func (c CA) MayBeStolen(x *document.DownstreamServer) bool {
	return x.Join.Joined() && c.lastCompromise().After(x.Join.Created)
}

// lastCompromise returns when the latest rotation for a compromised key began, or zero.
func (c CA) lastCompromise() (last time.Time) {
	note := func(r *document.Rotation) {
		if r != nil && r.Reason == document.ReasonCompromised && r.Started.After(last) {
			last = r.Started
		}
	}
	note(c.State.Rotation)
	for i := range c.State.Past {
		note(&c.State.Past[i].Rotation)
	}
	return last
}
