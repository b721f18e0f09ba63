package phases

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust"
)

// This file adds the gate verifiers to the model. In a model with an unfit consumer, the new root has URI name
// constraints, which that consumer's proxy rejects although it acknowledges the root.

const unfitProgram, fitProgram = "ztunnel", "envoy/1.40"

var constrainedRoot = sync.OnceValue(func() string {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	root := &x509.Certificate{IsCA: true, BasicConstraintsValid: true, PermittedURIDomains: []string{td.String()}}
	der := must(x509.CreateCertificate(rand.Reader, root, root, key.Public(), key))
	return string(trust.EncodeCertificates(must(x509.ParseCertificate(der))))
})

func (w *model) hasUnfit() bool { return slices.Contains(w.unfit[:], true) }

func (w *model) constrainRoot(d *document.Document) {
	if w.hasUnfit() {
		domain(d).Authorities.Get(document.KindRoot, "R2").Certificate = constrainedRoot()
	}
}

// programOf returns what a consumer's agent reports.
func (w *model) programOf(s *state, x int) string {
	switch {
	case !w.hasUnfit():
		return ""
	case s.con[x].unfit:
		return unfitProgram
	}
	return fitProgram
}

// countPrograms completes server i's record, as evidence.Ledger does. It leaves out a lagging consumer that the other
// server has settled.
func (w *model) countPrograms(s *state, i int, n *statusrecord.Record) {
	if !w.hasUnfit() {
		return
	}
	n.Seen = at(s.now).Add(-maxCensusAge) // as in production, the count is too old before a new leaf has expired
	n.Evidence.Verifiers = []statusrecord.VerifierCount{{Verifier: fitProgram, Count: 1}}
	for x := range s.srv[i].entries {
		id := hash(x, 0)
		other := s.records[1-i]
		moved := other != nil && other.Evidence.Goal.Equal(n.Evidence.Goal) && slices.Contains(other.Evidence.Settled, id) &&
			slices.ContainsFunc(n.Evidence.Behind, func(b statusrecord.Behind) bool { return b.Consumer == id })
		if s.srv[i].entries[x][0].program == unfitProgram && !moved {
			n.Evidence.Verifiers = append(n.Evidence.Verifiers, statusrecord.VerifierCount{Verifier: unfitProgram, Count: 1})
		}
	}
}

// verifierMutants have defects in the gate verifiers, or in the steps of a partial rotation.
func verifierMutants() []mutant {
	only2 := [numConsumers]uint8{2, 2, 2}
	unfit := model{start: root(), consumer: onlyE, home: only2, unfit: onlyE}
	dies := model{start: root(), consumer: onlyE, home: [numConsumers]uint8{3}, unfit: onlyE, faults: 1, kinds: "die"}
	partial := model{start: []string{"root from e"}, consumer: onlyE, home: only2, unfit: onlyE, commands: []string{"issue 100"}}
	client := model{start: []string{"root from x"}, consumer: onlyC, home: only2, commands: []string{"issue 100"}}
	return []mutant{
		{"distribute does not wait for verifiers", without(document.PhaseDistribute, GateVerifiers), unfit},
		{"a dead replica's programs are ignored", mutateDeadReplicas(func(d *document.Document, e *Evidence) {
			in := newPhaseInput(d, td, *e, epoch)
			if d.Logs[1].DeclaredDead != nil && in.rotation.Phase == document.PhaseDistribute && newPhaseReports(in).coversPhase(recordOf(in.evidence.StatusRecords, "b")) {
				backdateDeaths(d) // the other gates do not wait for such a replica anyway
				recordOf(in.evidence.StatusRecords, "b").Evidence.MaxNotAfter = time.Time{}
			}
		}), dies},
		{"an old count of programs stays evidence", mutateRecords(func(_ *document.Document, n *statusrecord.Record, _, _ bool, now time.Time) {
			n.Seen = now
		}), model{start: root(), consumer: onlyE, unfit: onlyE}},
		{"partial: the first identities move before all can verify them", without(document.PhaseDistribute, GateVerifiers), partial},
		{"partial: phase issue is skipped", rules{output: func(_, d *document.Document, now time.Time) {
			if r := domain(d).Rotation; r != nil && r.Phase == document.PhaseIssue {
				newTransition(newPhaseInput(d, td, Evidence{}, now)).activate(domain(d))
			}
		}}, client},
	}
}
