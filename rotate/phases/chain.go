package phases

import (
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// These gates protect workloads that could fail although they have the new roots and certificates.
const (
	// GateChain holds a successor under which the names in use cannot be issued, or whose root is about to expire.
	GateChain = "chain"
	// GateTokens keeps a migration's old trust domain until the JWT-SVIDs with its subjects have expired.
	GateTokens = "tokens"
)

// chain returns GateChain, which appears only when it fails, and only while a planned rotation distributes a new root.
// Its override may precede the phase; see Request.Force.
func (v *view) chain() Gate {
	root := v.s.Get(document.KindRoot, v.r.ToRoot)
	if v.e.Breaks == nil || root == nil || !v.goal.Switching {
		return Gate{}
	}
	g := Gate{Name: GateChain, Waiting: v.e.Breaks(v.s.SuccessorPath())}
	if len(g.Waiting) == 0 {
		return Gate{}
	}
	for i, line := range g.Waiting {
		g.Waiting[i] = "the new chain: " + statusrecord.NeedsAction + line
	}
	return g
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
