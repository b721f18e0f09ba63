package phases

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// isOverridden reports whether a gate has a valid override. An override applies to one phase, and not to a repetition
// of that phase after a rollback or a restore, which starts at a later Since.
func isOverridden(r *document.Rotation, gate string) bool {
	return slices.ContainsFunc(r.Overrides, func(o document.Override) bool {
		// --force overrides GateChain when the rotation starts, which is before the phase.
		current := !o.Time.Before(r.Since) || gate == GateChain
		return o.Gate == gate && o.Phase == r.Phase && current && Risk(o.Phase, gate) != ""
	})
}

// Risk describes what can break if an admin overrides a gate in a phase. It returns "" if the gate cannot be
// overridden.
func Risk(p document.Phase, gate string) string {
	retire := "some consumers keep trusting the old root; clients that cannot renew stay locked out, and are no " +
		"longer reported"
	unfit := "consumers that cannot verify the new chain reject every peer that presents it"
	early := "other clusters may reject this cluster's certificates under the new root"
	chain := "the named workloads cannot renew, all SVIDs expire with the new root, or programs that check crl.pem " +
		"reject their peers"
	restart := "pods without the new root reject peers under it, and their Linkerd proxies cannot renew"
	return map[document.Phase]map[string]string{
		document.PhaseDistribute: {
			GateReplicas: "lagging servers distribute bundles without the new root, and their consumers reject the new " +
				"certificates",
			GateConsumers:  "lagging consumers reject certificates of the new root or issuer",
			GateReaders:    "lagging readers reject certificates of the new root or issuer",
			GateSecrets:    "the readers of lagging Secrets and caBundles reject certificates of the new root",
			GateStragglers: "consumers known only to a dead server may reject certificates of the new root or issuer",
			GateIssuers:    "workloads of downstream servers reject certificates under the new root until they trust it",
			GateParent:     early,
			GateSiblings:   "workloads of siblings reject certificates of the new root or issuer",
			GateSPIRE:      "SPIRE's workloads reject certificates under the new root",
			GateChain:      chain,
			GateRestarts:   restart,
			GateVerifiers:  unfit,
		},
		document.PhaseIssue: {
			GateConsumers: "clients that ask for the old trust domain by name, such as ztunnel, cannot renew and " +
				"lose all traffic",
			GateIssuers:   "downstream servers keep issuing under the old root until their own gates pass",
			GateParent:    early,
			GateRestarts:  restart,
			GateVerifiers: unfit,
		},
		document.PhaseActivate: {GateReplicas: "lagging servers keep signing with the old issuer; those " +
			"certificates are rejected once it is retired"},
		document.PhaseReissue: {
			GateConsumers:  "lagging consumers present certificates that all peers reject",
			GateReaders:    "programs that have not read their new files present certificates that all peers reject",
			GateSecrets:    "lagging Secrets have certificates that all peers reject",
			GateStragglers: "consumers known only to a dead server may present certificates that all peers reject",
			GateIssuers:    "all peers reject the certificates of downstream servers until those have a new issuer",
			GateParent:     "this cluster rejects the certificates that other clusters still have under the old root",
			GateSiblings:   "this CA's workloads reject the certificates that siblings have under the old root",
			GateSPIRE:      "peers reject the certificates that SPIRE signs under the old root",
			GateTokens:     "unexpired JWT-SVIDs of the old trust domain are rejected",
			GateRestarts:   "pods that have not restarted present certificates that all peers reject, or lack the new root",
			GateVerifiers:  unfit,
		},
		document.PhaseRetire: {
			GateReplicas: retire, GateConsumers: retire, GateStragglers: retire,
			GateSecrets:  "the readers of lagging Secrets keep trusting the old root until those are renewed",
			GateIssuers:  "lagging downstream servers keep trusting the old root until they catch up",
			GateRestarts: "the named pods keep trusting the old root until they restart",
		},
	}[p][gate]
}

// overrideTime returns the timestamp of a new override. It is never before the start of the phase, so that the override
// applies even if this clock is behind.
func overrideTime(r *document.Rotation, now time.Time) time.Time {
	if now.Before(r.Since) {
		return r.Since
	}
	return now.UTC()
}
