package backup

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// rule says what a restore and the recovery from a theft do with some stored fields. In a restore, the backup replaces
// one or more other states. All the functions of a rule are optional. Its texts only document why a function is absent.
type rule struct {
	of     string // the type in package document
	fields string // separated by spaces

	// In a restore, keep carries a change that was made after the backup over to the result, and lose reports one that
	// is undone. dropped is the reason if neither is needed.
	keep    func(*pair)
	lose    func(*pair)
	dropped string
	// settle runs after keep has run for all other states. Rules may share a function, so each must be idempotent.
	settle func(d *document.Document, others []State, now time.Time)
	// lacks names something that keep would add, and without which a state must not replace a backup.
	lacks func(*pair) string

	// In a recovery, end invalidates what the thief holds, and list reports what he may have changed. stays is the
	// reason if the fields can stay as they are.
	end   func(*stolenState)
	list  func(*stolenState)
	stays string

	// reset is why document.Document.ReissueBy starts the fields anew, in a restore and in a recovery.
	reset string
}

// The types whose fields have rules. The rules of all but the first run for each trust domain.
const (
	ofDocument = "Document"
	ofDomain   = "DomainState"
	ofCluster  = "DownstreamServer"
	ofParent   = "Parent"
	ofFleet    = "Fleet"
)

const (
	// Reasons that several rules give.
	onlyRefuses = "it grants nothing"
	sentAgain   = "the other CA sends it again"
)

// table returns the rule of every stored field, in the order in which they apply. takeCompromised may replace all of a
// trust domain's state, so it precedes the other rules that change that state.
func table() []rule {
	return []rule{
		{of: ofDocument, fields: "Version Previous Before By Leader Imported", reset: "a new epoch begins"},
		{of: ofDomain, fields: "Generation CRL CRLNumber TaintedAt", reset: "they move to the new epoch"},
		{of: ofDocument, fields: "Format Rows", dropped: "the backup and the store decide", stays: onlyRefuses},
		{of: ofDocument, fields: "DerivedNames CrossSigns", dropped: "only a new CA sets them", stays: onlyRefuses},
		{of: ofDocument, fields: "Domains", lose: loseDomains, stays: "its fields have rules"},

		// Keys.
		{of: ofDomain, fields: "Recovered", keep: takeCompromised, end: recordRecovery},
		{of: ofDomain, fields: "Authorities", keep: keepLastCRLs, lose: loseAuthorities, lacks: lacksTaint,
			end: taintAuthorities, list: listAuthorities},
		{of: ofDomain, fields: "Rotation", lose: loseRotation, end: pauseRotation},
		// keepTaints also keeps the taints in Authorities and JWTKeys, and the records in CrossSigned.
		{of: ofDomain, fields: "Past", keep: keepTaints, stays: onlyRefuses},
		{of: ofDomain, fields: "Former", keep: keepTaints, stays: "a migration adds a root, which is listed"},
		{of: ofDomain, fields: "BundleKey KeyHistory", keep: keepTaints, lose: loseBundleKey,
			end: replaceBundleKey, list: listBundleKey},
		{of: ofDomain, fields: "CrossSigned", keep: keepCrossStops, stays: "the certificates cannot be taken back"},
		{of: ofDomain, fields: "Domain", lose: loseMigration, stays: "a migration adds a root, which is listed"},
		{of: ofDomain, fields: "JWTKeys", lose: loseJWTKeys, lacks: lacksJWTTaint, end: taintJWTKeys},
		{of: ofDomain, fields: "JWTChanges", dropped: "Generation raises the bundle's sequence", stays: onlyRefuses},
		{of: ofDomain, fields: "Requested RequestedNext", lose: loseRequests, settle: dropTaintedRequests,
			end: func(t *stolenState) { t.s.DropRequests(nil) }},
		{of: ofDomain, fields: "Credential", keep: keepCredential, end: func(t *stolenState) { t.s.Credential = nil }},
		{of: ofDomain, fields: "NextBundleKey Undo", reset: "their keys may have been deleted or stolen since"},
		{of: ofDomain, fields: "AdminCertificates", lose: loseAdminCertificates,
			end: func(t *stolenState) { t.s.AdminCertificates = nil }, list: listAdminCertificates},
		{of: ofDomain, fields: "Followed", lose: loseFollowed, list: listFollowed},
		{of: ofDocument, fields: "Federated", keep: keepFederated, lose: loseFederated, list: listFederated},

		// Machines, registrations and revocations.
		{of: ofDomain, fields: "Revocations", keep: keepRevocations, lose: loseRestorations, lacks: lacksRevocation,
			list: listRevocations},
		{of: ofDocument, fields: "UsedTokens", keep: keepUsedTokens, stays: onlyRefuses},
		{of: ofDocument, fields: "Evictions", keep: keepBans, lose: losePermissions, list: listEvictions},
		{of: ofDocument, fields: "Machines", keep: keepEvictions, lose: loseMachines, lacks: lacksEviction,
			list: listMachines},
		{of: ofDocument, fields: "JoinTokens", reset: "an unused one may have been used or stolen since"},
		{of: ofDocument, fields: "Purge", reset: "the servers have not recorded contacts in between"},
		{of: ofDocument, fields: "Registrations", lose: loseRegistrations, list: listRegistrations},
		{of: ofDocument, fields: "RegistrationTerms RegistrationPrograms",
			dropped: "nothing reads them", stays: onlyRefuses},
		{of: ofDocument, fields: "Logs", keep: keepReplicas, end: retireReplicas},

		// Downstream CAs. The second and third rule add the records that the later ones change.
		{of: ofDomain, fields: "DownstreamIssuers", keep: keepDownstreamIssuers, stays: "gates wait for them"},
		{of: ofCluster, fields: "Cluster Account Until", keep: keepFollowers, stays: "gates wait for them"},
		{of: ofCluster, fields: "Join", keep: keepJoins, settle: expireClusterTokens, list: listJoins,
			end: func(t *stolenState) { expireClusterTokens(t.d, nil, t.By.Time) }},
		{of: ofCluster, fields: "Forgotten", keep: keepForgotten, lose: loseReadmissions, list: listForgotten},
		{of: ofCluster, fields: "CRLs", keep: keepClusterCRLs, stays: "the revocations of clusters must hold"},
		{of: ofCluster, fields: "Contact Report Inventory Refused", dropped: sentAgain, stays: sentAgain},
		{of: ofCluster, fields: "Changed", reset: "every cluster must confirm the new state"},
		{of: ofFleet, fields: "Retired", keep: keepRetired, stays: onlyRefuses},
		{of: ofFleet, fields: "JWTKeys Federation", keep: keepFleetChoices, lose: loseFleetChoices,
			stays: "no time is recorded; `downstream defaults` shows them"},
		{of: ofCluster, fields: "JWTKeys", keep: keepExclusions, lose: loseInclusions,
			stays: "no time is recorded; `downstream list` shows it"},
		{of: ofCluster, fields: "JWT", keep: keepClusterJWTTaints, settle: replaceFleetKeys,
			end: func(t *stolenState) { t.s.Downstream.TaintJWTKeys() }},

		// The parent CA. It sends the first two again, unless they record a theft.
		{of: ofParent, fields: "Pin Replaced", keep: keepParentThefts, stays: "the config names the parent"},
		{of: ofParent, fields: "Keys Version", keep: keepParentThefts, end: distrustParent},
		{of: ofParent, fields: "CrossSigned", keep: keepParentCrossSigned, stays: sentAgain},
		{of: ofParent, fields: "CRLs", keep: keepParentCRLs, stays: sentAgain},
		{of: ofParent, fields: "JWTKeys", settle: replaceFleetKeys, end: distrustParent},
		{of: ofParent, fields: "JWTIssuer JWTLead", dropped: sentAgain, end: distrustParent},
		{of: ofParent, fields: "Revision Roots Active Tainted Former Rotation Readmitted Pending Withheld " +
			"RootCRLs Gaps Pins Stored Revoked", dropped: sentAgain, stays: sentAgain},
	}
}
