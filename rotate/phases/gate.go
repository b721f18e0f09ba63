package phases

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/text"
)

// Gate names. The package comment explains what each protects, and Risk which can be overridden.
const (
	GateSuccessor  = "successor"  // the successor exists, is untainted, and is active from activate on
	GateReplicas   = "replicas"   // every live replica has applied the document that began the phase
	GateConsumers  = "consumers"  // every consumer has reached the phase's goal, or its certificates have expired
	GateReaders    = "readers"    // readers that cannot acknowledge roots have had time to fetch them, or a new SVID
	GateStragglers = "stragglers" // certificates from dead replicas have expired
	GateWait       = "wait"       // certificates from replicas that were cut off from the store have expired
	GateFiles      = "files"      // the old root has been removed from the plugged-in files
	GateShare      = "share"      // an admin has moved all identities to the new trust domain
	GateIssuers    = "issuers"    // downstream servers have completed the phase, or their issuers have expired
	GateRestarts   = "restarts"   // pods that load certificates or roots only once have restarted
)

// These gates protect workloads that could fail although they have the new roots and certificates.
const (
	// GateChain holds a successor under which the names in use cannot be issued, whose root is about to expire, or
	// that would open a gap in crl.pem.
	GateChain = "chain"
	// GateTokens keeps a migration's old trust domain until the JWT-SVIDs with its subjects have expired.
	GateTokens = "tokens"
)

// GateParent holds a downstream server's rotation until the parent has left the same phase.
const GateParent = "parent"

// GateSiblings extends both invariants to the other CAs under the same roots. In distribute, their consumers must have
// the successor's root and CRL. In reissue, they must have no certificates under the old root.
const GateSiblings = "siblings"

// GateSecrets extends both invariants to the certificates that cert-manager keeps in Secrets, and to the caBundles.
const GateSecrets = "secrets"

// GateSPIRE holds a root rotation until the workloads of a followed SPIRE deployment are ready for it.
const GateSPIRE = "spire"

// GateVerifiers holds a rotation until every consumer is known to accept the successor's algorithms and constraints.
// An acknowledgment does not show that: Envoy acknowledges a root that it cannot use.
const GateVerifiers = "verifiers"

// maxWaiting is how many lines of Gate.Waiting are kept.
const maxWaiting = 20

// Gate is a condition that must hold before a rotation leaves its phase. Have and Want are for display: the consumers
// gate passes when the set of lagging consumers is empty, never by comparing counts.
//
// Within this package, a Gate without a name means that the gate does not apply.
type Gate struct {
	Name          string
	Passed        bool
	Overridden    bool
	Have, Want    uint64
	Waiting       []string  // what is missing and why; a last line counts what is not listed
	Until         time.Time // when it passes at the latest if nothing changes; zero if unknown
	omitted       int       // lines that were left out of Waiting
	rejected      bool      // it waits for consumers that are known to reject the successor
	outdated      bool      // see SecretsReport.Outdated
	awaitsRoots   bool      // see RestartsReport.AwaitsRoots
	leavesBlocked bool      // after a theft, it stops waiting for blocked restarts when absent consumers are skipped
	responding    bool      // it waits for a connected downstream server or sibling

	waits    []wait.Wait // Waiting in structured form; see completeWaits
	expected time.Time   // when it should pass, if it has no Until
}

// Waits returns what the gate waits for. Like Waiting, it may be only a sample.
func (g Gate) Waits() []wait.Wait { return g.waits }

// add adds a wait to the gate, both as a value and as a line of Waiting.
func (g *Gate) add(w wait.Wait) {
	g.waits = append(g.waits, w)
	g.Waiting = append(g.Waiting, w.String())
}

// hasPassed reports whether one of the gates has a name, and has passed.
func hasPassed(gates []Gate, name string) bool {
	return slices.ContainsFunc(gates, func(g Gate) bool { return g.Name == name && g.Passed })
}

// timedGate returns a gate that passes at a fixed time. That time completes the sentence why.
func timedGate(name string, now, until time.Time, why string) Gate {
	g := Gate{Name: name, Until: until, Passed: !now.Before(until)}
	if !g.Passed {
		g.Waiting = []string{why + text.Time(until)}
	}
	return g
}
