package phases

import (
	"cmp"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
)

// This file describes what the gates wait for as wait.Wait values, each with a subject, an expected end and a remedy.

// awaited names whom a gate waits for, unless the gate names each one.
var awaited = map[string]string{
	GateSuccessor: "the new root or issuer", GateReaders: "readers of published roots", GateStragglers: "a lost server",
	GateWait: "earlier certificates", GateFiles: "the plugged-in files", GateShare: "the share",
	GateIssuers: "downstream servers", GateRestarts: "Linkerd proxies", GateChain: "the new chain",
	GateTokens: "JWT-SVIDs", GateParent: "the parent CA", GateSiblings: "sibling CAs", GateSPIRE: "SPIRE",
	GateSecrets: "certificates in Secrets",
}

// remedies has the safe remedy for the waits of each gate.
var remedies = map[string]string{
	GateSuccessor: "check the new key with `chancery doctor`; under an external root, have `chancery authority csr` " +
		"signed, and run `chancery authority import CHAIN.pem`",
	GateReplicas:   "start the replica, or let it reach the store",
	GateReaders:    "let that time pass",
	GateStragglers: "start the lost replica with its disk, or let its certificates expire",
	GateWait:       "let that time pass, and check the replicas with `chancery status`",
	GateTokens:     "let them expire",
	GateConsumers:  "let the SVIDs expire",
	GateVerifiers:  "upgrade the named programs",
	GateChain:      "correct that fault, or run `chancery rotate rollback`",
	GateFiles:      "check the files with `chancery doctor`",
	GateIssuers:    "find the cluster with `chancery downstream list`, and run `chancery rotate status` there",
	GateParent:     "run `chancery rotate status` at the parent CA",
	GateSiblings:   "run `chancery rotate status` at those CAs, and start a rotation where there is none",
	GateSPIRE:      "let SPIRE follow",
	GateSecrets:    "check the server's access to the API server with `chancery doctor`",
}

// Complete fills in the subject and the remedies of a wait that has none of its own.
func Complete(w wait.Wait) wait.Wait {
	w.Who = cmp.Or(w.Who, awaited[w.Gate], w.Gate)
	switch {
	case w.Remedy != "":
	case w.Gate == GateShare:
		w.Run("chancery rotate issue --share 100")
	case w.Gate == GateRestarts:
		w.Run("kubectl rollout restart deployment -n NAMESPACE")
	case w.Gate == GateSPIRE && w.Phase == string(document.PhaseDistribute) && w.Expected.IsZero():
		w.Run("chancery spire share --spire-socket PATH")
	case w.Consumer != 0:
		w.Remedy = "find the cause with `chancery why POD|MACHINE`"
		w.Offer(wait.Consumer(w.Consumer))
	default:
		w.Remedy = remedies[w.Gate]
		if risk := Risk(document.Phase(w.Phase), w.Gate); risk != "" {
			w.Risk("chancery rotate override "+w.Gate+" --because TEXT", risk)
		}
	}
	return w
}

// completeWaits completes the waits of a gate. If the gate has only the lines of Waiting, it first makes a wait from
// each, which ends with the gate.
func completeWaits(r *document.Rotation, g *Gate) {
	if g.waits == nil {
		for _, line := range g.Waiting {
			g.waits = append(g.waits, wait.Wait{Why: line, Expected: cmp.Or(g.Until, g.expected), Until: g.Until})
		}
	}
	for i, w := range g.waits {
		w.Phase = string(r.Phase)
		w.Gate = g.Name
		g.waits[i] = Complete(w)
	}
}
