package policy

// Outcome of a decision.
type Outcome string

// Outcomes. NeedsExternal: allowed if the provider says so, as nothing else denies it.
const (
	Allowed       Outcome = "allow"
	Denied        Outcome = "deny"
	NeedsExternal Outcome = "needs external"
)

// Decision is the answer to a Query.
type Decision struct {
	Outcome  Outcome `json:"outcome"`
	Policy   *Ref    `json:"policy,omitempty"`   // nil: no policy decided, but that there is none
	Rule     int     `json:"rule"`               // of Policy, from 0; -1 if not a rule decided
	Provider string  `json:"provider,omitempty"` // of NeedsExternal
	Why      string  `json:"why"`
}
