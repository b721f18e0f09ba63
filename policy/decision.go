package policy

// Outcome says whether a request is allowed.
type Outcome string

// Outcomes. NeedsExternal means that nothing else denies the request, so the provider decides.
const (
	Allowed       Outcome = "allow"
	Denied        Outcome = "deny"
	NeedsExternal Outcome = "needs external"
)

// Decision is the answer to a Query.
type Decision struct {
	Outcome  Outcome `json:"outcome"`
	Policy   *Ref    `json:"policy,omitempty"`   // nil if the default applied
	Rule     int     `json:"rule"`               // index in Policy; -1 if no rule decided
	Provider string  `json:"provider,omitempty"` // for NeedsExternal
	Why      string  `json:"why"`
	Scope    Scope   `json:"scope,omitzero"`
}

// LacksToken reports whether the request is denied because it lacks a required token. Proxies answer 401.
func (d Decision) LacksToken() bool { return d.Why == whyNoToken }
