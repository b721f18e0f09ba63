package planner

import (
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// Notes writes what an admin should know before a rotation.
type Notes struct {
	config      *Config
	migrations  *Migrations
	crossAdvice *CrossAdvice
	algorithms  *algorithmCheck
	absent      *absentWaits
	roots       *NewRoots
	crlGaps     *CRLGaps
	cross       *CrossSigning
}

// forPlan returns what an admin should know beforehand, apart from the waits.
func (nt *Notes) forPlan(doc *document.Document, q Request, now time.Time) (notes []string) {
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	compromised := q.Reason == document.ReasonCompromised
	if q.Migrate != nil {
		notes = nt.migrations.notes(doc, q.Migrate.Domain)
	}
	if compromised && nt.config.Propagation > nt.config.Floor {
		add("programs that read roots from a ConfigMap or ClusterTrustBundle are not waited for, and may reject new "+
			"certificates for up to %s; set rotation.readers to wait for them", text.Duration(nt.config.Propagation))
	}
	if r := doc.Rotating(nt.config.Domain); r != nil && compromised {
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
		} else if root, err := doc.Active(nt.config.Domain, document.KindRoot); err == nil && !root.HasKey() {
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
		if nt.config.Authority.Files.InUse() {
			add("the key of the plugged-in issuer is sealed into the state for the rotation")
		}
		notes = append(notes, nt.crossAdvice.notes(doc, q, now)...)
		add("%s", nt.undoNote(doc, q))
		deadline := "retire"
		if compromised {
			deadline = "activate, when the server stops using the old root"
		}
		copies := "serverRoots of new agents"
		if nt.algorithms.serves(verifiers.Istio) || nt.algorithms.serves(verifiers.Ztunnel) {
			copies += ", CA_ROOT_CA of Istio's agents and ztunnel"
		}
		add("replace any copies of roots.pem (%s) after distribute begins and before %s", copies, deadline)
	}
	if nt.config.Distributor != nil && compromised {
		if blind := nt.config.Distributor.IgnoringCRLs(); len(blind) > 0 {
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
func (nt *Notes) StartNotes(q Request) (notes []string) {
	doc := nt.config.Authority.Document()
	now := time.Now()
	if !nt.absent.until(doc, q, now).IsZero() {
		notes = append(notes, absentNote)
	}
	if root, err := nt.roots.knownRoot(q); err == nil { // only a theft or --force starts despite these
		notes = append(notes, nt.crlGaps.GapBreaks(root)...)
	}
	if nt.cross.willServeCross(doc, q) {
		notes = append(notes, nt.crossAdvice.servingNotes(doc, now)...)
	}
	return notes
}

// undoNote says whether a root rotation can be undone afterwards, and what that needs.
func (nt *Notes) undoNote(doc *document.Document, q Request) string {
	if q.Migrate != nil {
		return fmt.Sprintf("for %s after the migration, `chancery trust migrate rollback` starts the reverse one, in "+
			"which the old trust domain gets a new root", text.Duration(nt.config.UndoFor))
	}
	if why := phases.WhyNoUndo(q.rotation(), nt.config.UndoFor); why != "" {
		return "it cannot be undone once the old root is removed: " + why
	}
	note := fmt.Sprintf("`chancery rotate rollback` returns to the old root for %s after its removal, so its keys stay "+
		"sealed that long; `chancery rotate commit` deletes them sooner", text.Duration(nt.config.UndoFor))
	if issuer := nt.config.Authority.Signing.InUse(); issuer != nil && !nt.config.Authority.Sources.HoldsRootKey() {
		note += fmt.Sprintf(". This server does not have that root's key, so an undo is impossible without the old "+
			"source: it must supply the next issuer, at the latest when the current one expires at %s",
			text.Time(issuer.NotAfter()))
	}
	return note
}
