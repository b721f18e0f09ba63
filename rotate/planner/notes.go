package planner

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// maxNamed bounds the names in a note.
const maxNamed = 5

// planNotes returns what an admin should know beforehand, apart from the waits.
func (pl *Planner) planNotes(doc *document.Document, q Request, now time.Time) (notes []string) {
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	compromised := q.Reason == document.ReasonCompromised
	if q.Migrate != nil {
		notes = pl.migrationNotes(doc, q.Migrate.Domain)
	}
	if compromised && pl.config.Propagation > pl.config.Floor {
		add("programs that read roots from a ConfigMap or ClusterTrustBundle are not waited for, and may reject new "+
			"certificates for up to %s; set rotation.readers to wait for them", text.Duration(pl.config.Propagation))
	}
	if r := doc.Rotating(pl.config.Domain); r != nil && compromised {
		add("rotation %s, in phase %s, would be preempted, and its new keys replaced too", r.ID, r.Phase)
	} else if r != nil {
		add("rotation %s of the %s is in progress, in phase %s; another can start when it finishes",
			r.ID, r.Kind, r.Phase)
	}
	if compromised {
		add("the old authority is tainted immediately and permanently: abort and rollback cannot make it sign " +
			"again")
		if q.Kind == document.KindIssuer {
			add("with a compromised issuer its root is replaced, too. A root CRL that lists the issuer would not " +
				"help: Envoy checks only the leaf (only_verify_leaf_cert_crl), and Go clients check no CRLs. Only " +
				"verifiers that check the whole chain, like OpenSSL with X509_V_FLAG_CRL_CHECK_ALL, would see it")
		} else if root, err := doc.Active(pl.config.Domain, document.KindRoot); err == nil && !root.HasKey() {
			add("the external root can never return. If only an issuer's key was stolen, pass --issuer and " +
				"--new-root, so that the root can be readmitted later")
		}
		add("until the old root is removed from a bundle, its consumers accept certificates forged with the stolen key")
		if q.Deadline == 0 {
			add("%s", absentNote)
		}
		add("within 30 s of the old root's removal, Chancery's proxies close the connections that it authenticated, " +
			"honest ones too: they drain HTTP connections, and close the others over 15 s")
	}
	if q.replacesRoot() {
		if pl.config.Authority.Files.InUse() {
			add("the key of the plugged-in issuer is sealed into the state for the rotation")
		}
		notes = append(notes, pl.crossNotes(doc, q, now)...)
		add("%s", pl.undoNote(doc, q))
		deadline := "retire"
		if compromised {
			deadline = "activate, when the server stops using the old root"
		}
		copies := "serverRoots of new agents"
		if pl.serves(verifiers.Istio) || pl.serves(verifiers.Ztunnel) {
			copies += ", CA_ROOT_CA of Istio's agents and ztunnel"
		}
		add("replace any copies of roots.pem (%s) after distribute begins and before %s", copies, deadline)
	}
	if pl.config.Distributor != nil && compromised {
		if blind := pl.config.Distributor.IgnoringCRLs(); len(blind) > 0 {
			named := strings.Join(blind[:min(len(blind), maxNamed)], "; ")
			if len(blind) > maxNamed {
				named += "; and others"
			}
			add("some consumers may not enforce CRLs, and so accept a revoked certificate of the old issuer until it "+
				"expires or its root is removed: %s", named)
		}
	}
	return notes
}

// StartNotes returns what the admin who starts a rotation must know, even without a plan.
func (pl *Planner) StartNotes(q Request) (notes []string) {
	doc := pl.config.Authority.Document()
	now := time.Now()
	if !pl.absentUntil(doc, q, now).IsZero() {
		notes = append(notes, absentNote)
	}
	if root, err := pl.knownRoot(q); err == nil { // only a theft or --force starts despite these
		notes = append(notes, pl.GapBreaks(root)...)
	}
	if pl.willServeCross(doc, q) {
		notes = append(notes, pl.servingNotes(doc, now)...)
	}
	return notes
}

// serves reports whether any replica has a consumer that runs a program.
func (pl *Planner) serves(program string) bool {
	runs := func(c statusrecord.VerifierCount) bool { return verifiers.Parse(c.Verifier).Program == program }
	if pl.config.Consumers != nil && slices.ContainsFunc(pl.config.Consumers.Verifiers(time.Now()), runs) {
		return true
	}
	return slices.ContainsFunc(pl.config.StatusRecords.All(), func(n statusrecord.Record) bool {
		return slices.ContainsFunc(n.Evidence.Verifiers, runs)
	})
}

// undoNote says whether a root rotation can be undone afterwards, and what that needs.
func (pl *Planner) undoNote(doc *document.Document, q Request) string {
	if q.Migrate != nil {
		return fmt.Sprintf("for %s after the migration, `chancery trust migrate rollback` starts the reverse one, in "+
			"which the old trust domain gets a new root", text.Duration(pl.config.UndoFor))
	}
	if why := phases.WhyNoUndo(q.rotation(), pl.config.UndoFor); why != "" {
		return "it cannot be undone once the old root is removed: " + why
	}
	note := fmt.Sprintf("`chancery rotate rollback` returns to the old root for %s after its removal, so its keys stay "+
		"sealed that long; `chancery rotate commit` deletes them sooner", text.Duration(pl.config.UndoFor))
	if issuer := pl.config.Authority.Signing.InUse(); issuer != nil && !pl.config.Authority.Sources.HoldsRootKey() {
		note += fmt.Sprintf(". This server does not have that root's key, so an undo is impossible without the old "+
			"source: it must supply the next issuer, at the latest when the current one expires at %s",
			text.Time(issuer.NotAfter()))
	}
	return note
}
