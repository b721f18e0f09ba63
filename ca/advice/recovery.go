package advice

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
)

// This file advises an admin from a tainted key to the end of its replacement. A recovery from a theft has three steps:
// replace the server's own keys and logs, start a rotation away from the stolen root, and let that finish.

const (
	// peerFetches is the number of refresh periods after which a peer counts as having fetched, as in a rotation.
	peerFetches = 5
	// importTime is how long the peers that need an import are named.
	importTime = 24 * time.Hour
)

// replacing returns the rotation that removes the tainted keys, or nil. One from before a recovery may be the thief's.
func (c CA) replacing() *document.Rotation {
	r := c.State.Rotation
	if r == nil || r.Reason != document.ReasonCompromised || !c.afterRecovery(r) {
		return nil
	}
	return r
}

// afterRecovery reports whether a rotation began after the last recovery, if there was one. A rotation that the
// recovery itself has paused began before it.
func (c CA) afterRecovery(r *document.Rotation) bool {
	at := c.State.Recovered
	pausedByIt := at != nil && r.Paused != nil && r.Paused.Equal(at.Time)
	return at == nil || (!r.Started.Before(at.Time) && !pausedByIt)
}

// replaced returns the rotation that has finished the last recovery, or nil.
func (c CA) replaced() *document.PastRotation {
	for i, p := range slices.Backward(c.State.Past) {
		if p.Reason == document.ReasonCompromised && p.Outcome == document.OutcomeDone && c.afterRecovery(&p.Rotation) {
			return &c.State.Past[i]
		}
	}
	return nil
}

// Recovering reports whether the last recovery from a theft has yet to replace the root.
func (c CA) Recovering() bool { return c.State.Recovered != nil && c.replaced() == nil }

// Progress continues a sentence about the recovery with the steps that are done, and the one that is not.
func (c CA) Progress() string {
	const keys = "the sealing key, the bundle key, the JWT keys and the issuance logs are replaced"
	if r := c.replacing(); r != nil {
		return fmt.Sprintf("is at step 3 of 3. Done: %s, and rotation %s has started. Open: the stolen keys work "+
			"until that rotation, now in phase %s, has removed their root", keys, r.ID, r.Phase)
	}
	return "is at step 2 of 3. Done: " + keys + ". Open: workloads still trust the stolen issuer, and no rotation " +
		"replaces it"
}

// NextStep returns what an admin does next about tainted keys.
func (c CA) NextStep() string {
	const watch = "chancery rotate status -w"
	r := c.replacing()
	var step Remedy
	switch {
	case r == nil && (c.State.Parent == nil || c.Recovering()):
		return sentences(c.pinStep(), absentFirst, c.ReplaceStolen().String(), c.tokenStep())
	case r != nil && r.Paused != nil:
		step = Remedy{Command: "chancery rotate resume"}
	case c.State.Parent != nil:
		step = Remedy{Command: "chancery status", AtParent: true, Caution: "The parent leads the rotation."}
	case r.Deadline.IsZero() && r.Phase != document.PhaseRetire:
		step.Command = "chancery rotate deadline " + text.FlagValue(c.Deadline())
		step.Caution = sentences(c.unjoined(),
			"The rotation has no deadline. After one, consumers that lag are cut off until they have caught up.")
	default:
		step = Remedy{Command: watch, Caution: c.unjoined()}
	}
	if c.Recovering() {
		return sentences(step.String(), afterwards)
	}
	return step.String()
}

const absentFirst = "The rotation cuts off the machines that other findings name, so bring them back first if you can."

// afterwards lists the steps of a recovery that no server can check.
const afterwards = "Afterwards, make a backup with `chancery state export -o FILE`, and replace the old pins " +
	"and roots (docs/security/stolen-server.md#afterwards)."

// pinStep tells an admin to hand out the new pin, if the recovery had no ticket.
func (c CA) pinStep() string {
	if !c.Recovering() || len(c.State.History().Last().Recovery) > 0 {
		return ""
	}
	return fmt.Sprintf("First give each client the new pin %s (docs/security/stolen-server.md#change-a-clients-pin); "+
		"only the chart's agents get it by themselves.", c.State.BundleKey.Pin())
}

// tokenStep reminds the admin of a cluster that joins its parent by token to install the new token.
func (c CA) tokenStep() string {
	if c.State.Parent == nil || c.ByAccount {
		return ""
	}
	return "Run it only once. The parent refuses this CA until it has the new join token, in " +
		"`parent.chancery.joinTokenFile` or from the printed Helm values."
}

// unjoined names the clusters that cannot follow a rotation, because they have not used their new join token.
func (c CA) unjoined() string {
	var names []string
	for i := range c.State.Downstream {
		x := &c.State.Downstream[i]
		if x.Join != nil && !x.Join.Joined() && !x.Until.IsZero() && x.Forgotten.IsZero() {
			names = append(names, c.State.Downstream.Name(x))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "First give these clusters their new join tokens: " + strings.Join(names, ", ") + "."
}

// AbsentClusters names the clusters that have not reported since the recovery.
func (c CA) AbsentClusters() []string {
	at := c.State.Recovered
	var names []string
	for i := range c.State.Downstream {
		x := &c.State.Downstream[i]
		hadJoined := !x.Contact.IsZero() && x.Forgotten.IsZero()
		if at != nil && hadJoined && x.Contact.Before(at.Time) {
			names = append(names, c.State.Downstream.Name(x))
		}
	}
	slices.Sort(names)
	return names
}

// UncheckedPeers names the federated peers while they may still trust the stolen root. Their fetches are anonymous, so
// this CA never learns which of them has returned. step says how to make sure.
func (c CA) UncheckedPeers(peers document.FederatedDomains, now time.Time) (names []string, step string) {
	inherited := func(name string) bool { return peers[name].Inherited() }
	names = slices.DeleteFunc(slices.Sorted(maps.Keys(peers)), inherited)
	if c.State.Recovered == nil || len(names) == 0 {
		return nil, ""
	}
	lasts := peerFetches * c.PeerRefresh
	step = "run `chancery trust refresh` at each, and then `chancery trust list`"
	if c.PeerRefresh == 0 {
		lasts = importTime
		step = "give each the output of `chancery trust export`, for `chancery trust import`"
	}
	switch done := c.replaced(); {
	case done == nil && len(c.State.Authorities.Tainted()) > 0:
		step = "once the rotation has started and again when it has finished, " + step
	case done == nil || now.After(done.Ended.Add(lasts)):
		return nil, ""
	}
	return names, step
}
