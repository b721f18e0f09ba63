package stages

import (
	"cmp"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/wait"
)

// This file turns what the gates wait for into values.

// awaited names whom a gate waits for, unless the gate names each one.
var awaited = map[string]string{
	GateSuccessor: "the successor", GateReaders: "readers of published roots", GateStragglers: "a lost server",
	GateWait: "earlier certificates", GateFiles: "the plugged-in files", GateShare: "the share",
	GateIssuers: "downstream servers", GateRestarts: "Linkerd proxies", GateChain: "the new chain",
	GateTokens: "JWT-SVIDs", GateParent: "the parent CA", GateSiblings: "sibling CAs", GateSPIRE: "SPIRE",
}

// Complete fills in the subject and the command of a wait that has none of its own.
func Complete(w wait.Wait) wait.Wait {
	w.Who = cmp.Or(w.Who, awaited[w.Gate], w.Gate)
	switch {
	case w.Command != "":
	case w.Gate == GateShare:
		w.Command = "chancery rotate issue --share 100"
	case w.Gate == GateRestarts:
		w.Command = "kubectl rollout restart deployment -n NAMESPACE"
	case w.Gate == GateSPIRE && w.Phase == string(document.PhaseDistribute) && w.Expected.IsZero():
		w.Command = "chancery spire share --spire-socket PATH"
	case Risk(document.Phase(w.Phase), w.Gate) != "":
		w.Command = "chancery rotate override " + w.Gate + " --because TEXT"
	}
	return w
}

// Waits returns what the gate waits for. Like Waiting, it may be only a sample.
func (g Gate) Waits() []wait.Wait { return g.waits }

func (g *Gate) add(w wait.Wait) {
	g.waits = append(g.waits, w)
	g.Waiting = append(g.Waiting, w.String())
}

// completeWaits gives a gate that has only sentences a wait for each, which ends with the gate.
func (v *view) completeWaits(g *Gate) {
	if g.waits == nil {
		for _, line := range g.Waiting {
			g.waits = append(g.waits, wait.Wait{Why: line, Expected: cmp.Or(g.Until, g.expected), Until: g.Until})
		}
	}
	for i, w := range g.waits {
		w.Phase = string(v.r.Phase)
		w.Gate = g.Name
		g.waits[i] = Complete(w)
	}
}

// promptly returns when healthy servers have followed the phase, or zero if they should have done so long ago.
func (v *view) promptly() time.Time {
	if v.now.Sub(v.r.Since) > deadGrace {
		return time.Time{}
	}
	return v.r.Since.Add(stepTime)
}

// forReplica returns the wait for a replica that has not followed the phase.
func (v *view) forReplica(name, format string, args ...any) wait.Wait {
	who := "replica " + name
	return wait.Wait{
		Who: who, Why: who + " " + fmt.Sprintf(format, args...), Expected: v.promptly(),
		Command: "chancery replica forget " + name,
	}
}
