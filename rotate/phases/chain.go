package phases

import (
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// These gates protect workloads that could fail although they have the new roots and certificates.
const (
	// GateChain holds a successor under which the names in use cannot be issued, whose root is about to expire, or
	// that would open a gap in crl.pem.
	GateChain = "chain"
	// GateTokens keeps a migration's old trust domain until the JWT-SVIDs with its subjects have expired.
	GateTokens = "tokens"
)

// chain returns GateChain, which appears only when it fails, and only while a planned rotation distributes its
// successor. Its override may precede the phase; see Request.Force.
func (v *view) chain() Gate {
	g := Gate{Name: GateChain}
	if v.e.Breaks != nil && v.s.Authorities.Get(document.KindRoot, v.r.ToRoot) != nil && v.goal.Switching {
		g.Waiting = v.e.Breaks(v.s.Succession().SuccessorPath())
	}
	if gap := v.crlGap(); gap != "" {
		g.Waiting = append(g.Waiting, gap)
	}
	if len(g.Waiting) == 0 {
		return Gate{}
	}
	for i, line := range g.Waiting {
		g.Waiting[i] = "the new chain: " + statusrecord.NeedsAction + line
	}
	return g
}

// rotationLifetimes is how many of the longest leaf lifetimes a root rotation may take.
const rotationLifetimes = 3

// crlGap says what the successor would take from the crl.pem of files in use, or returns "".
//
// The wait must end before the predecessor expires. Under an external root, expiryOverrides ends it. Under a generated
// one, the server renews the predecessor, but only until that root expires.
func (v *view) crlGap() string {
	if v.e.CRLGap == nil || !v.goal.Planned || v.r.Reason == document.ReasonUndo || !UsesFiles(v.d, v.e.StatusRecords) {
		return ""
	}
	if root := v.s.Authorities.Get(document.KindRoot, v.r.FromRoot); root != nil && root.HasKey() &&
		root.Expired(v.now.Add(rotationLifetimes*v.e.LeafTTL)) {
		return ""
	}
	return v.e.CRLGap(v.s)
}

// UsesFiles reports whether the record of a live replica has a consumer that writes files.
func UsesFiles(d *document.Document, records []statusrecord.Record) bool {
	return reportsFiles(d, records, wait.FilesPresent) || reportsFiles(d, records, wait.FilesConfirmed)
}

// tokens returns GateTokens. It waits one token lifetime from the start of reissue, when every replica had stopped
// signing JWT-SVIDs for the old trust domain.
func (v *view) tokens() Gate {
	if v.r.Migration == nil || v.r.Reason == document.ReasonCompromised || len(v.s.JWTKeys) == 0 || v.e.TokenTTL <= 0 {
		return Gate{}
	}
	return v.timed(GateTokens, v.r.Since.Add(v.e.TokenTTL+clockSkew),
		"JWT-SVIDs of "+v.r.Migration.From+" may be valid until ")
}
