package syncwire

import (
	"strings"
	"time"
)

// The values of ReportedConsumer.assurance.
const (
	Proven       = "proven"       // a probe tests its listeners
	Acknowledged = "acknowledged" // it has confirmed the update, as Envoy does, or a writer after a reload
	Delivered    = "delivered"    // it was sent the update, and may never load it

	// These two values show that the program uses the roots, which a writer's reload does not. The text before the
	// colon is the assurance.
	ProvenWithControl   = Proven + ": with a control"
	AcknowledgedByProxy = Acknowledged + ": over SDS"
	// KeepsOldRoots follows Delivered and a colon if the program is known not to use its newest roots.
	KeepsOldRoots = "keeps its old roots"
	// MayKeepOldRoots takes its place if only access times suggest that.
	MayKeepOldRoots = "may keep its old roots"
)

// UnreadSubject is the subject of a finding that rests on access times. A parent CA recognizes a cluster's guess by it.
const UnreadSubject = "some readers of files"

// OldRoots reports whether the reason for Delivered shows that a program keeps its old roots, or only suggests it.
func OldRoots(why string) (known, guessed bool) {
	return strings.HasPrefix(why, KeepsOldRoots), strings.HasPrefix(why, MayKeepOldRoots)
}

// The values of ReportedProgram.failure.
const (
	FailedProbe     = "probe"     // a listener has the wrong roots or chain, or cannot be proven
	FailedHandshake = "handshake" // a listener or a proxy's peer refuses an SVID, after it had accepted one
	FailedReload    = "reload"    // a writer cannot write its files, or reload its program
	FailedUpdate    = "rejection" // a proxy rejects its SVID or its roots
	FailedRenewal   = "renewal"   // the server refuses an identity's names or key, or its SVID has expired
	FailedCRL       = "crl"       // a program reads a crl.pem that lacks the CRL of a CA
	Expiring        = "expiring"  // a listener serves a replaced SVID that expires soon
	Expired         = "expired"
)

// RefusesNewChain begins ReportedProgram.why for a listener that refuses a trial certificate.
const RefusesNewChain = "refuses the new chain: "

// Failures lists the values of ReportedProgram.failure that concern a program.
var Failures = []string{
	FailedProbe, FailedHandshake, FailedReload, FailedUpdate, FailedRenewal, FailedCRL, Expiring, Expired,
}

// The values of ReportedProgram.failure that concern the agent itself.
const (
	FailedDisk  = "disk"        // it cannot write one of its files
	Undelivered = "undelivered" // a connected consumer lacks the current SVID
	Unserved    = "unserved"    // a connected consumer has no valid SVID

	// TheAgent is the ReportedProgram.name of a failure that concerns all its workloads.
	TheAgent = "the agent"
	// UndeliveredSubject is the subject of a server's finding about such consumers.
	UndeliveredSubject = "some workloads"
	// LacksSVID begins ReportedProgram.why for a consumer.
	LacksSVID = "lacks the agent's current SVID: "
)

// MaxPrograms limits ConsumersState.programs, and MaxWorkloads WorkloadsState.listed.
const MaxPrograms, MaxWorkloads = 50, 1000

// Overdue returns when the renewal of an SVID is clearly overdue, with a sixth of its lifetime left. Agents renew with
// at least 35% left, Linkerd's proxies with 30%, and Istio's with half.
func Overdue(notAfter time.Time, lifetime time.Duration) time.Time {
	return notAfter.Add(-lifetime / 6)
}
