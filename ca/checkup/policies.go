package checkup

import "strings"

// Policies is how a server stands with policies, where its config has some.
type Policies struct {
	Error        string   `json:"error,omitempty"`      // what cannot be read
	Unread       bool     `json:"unread,omitempty"`     // agents are told nothing, since not all has been read once
	WriteError   string   `json:"writeError,omitempty"` // of statuses, and of the webhook's configuration
	Objects      int      `json:"objects"`
	Invalid      int      `json:"invalid"`
	InvalidNames []string `json:"invalidObjects,omitempty"` // the first, each with what is wrong
	Rejected     int      `json:"rejected"`                 // workloads whose proxies reject what was compiled
	Rejections   []string `json:"rejections,omitempty"`     // the first, in the proxies' words
	Older        int      `json:"older"`                    // workloads whose agents keep newer policies than this server has read
	OlderNames   []string `json:"olderNames,omitempty"`     // the first, each with what it knows

	// Unresolved counts the objects that refer to missing or invalid ones.
	Unresolved      int      `json:"unresolved,omitempty"`
	UnresolvedNames []string `json:"unresolvedObjects,omitempty"`
	// Degraded counts the workloads whose agents are too old for their policies, and deny more.
	Degraded      int      `json:"degraded,omitempty"`
	DegradedNames []string `json:"degradedNames,omitempty"`
}

func (s *State) judgePolicies() (all []Finding) {
	p := s.Policies
	if p == nil {
		return nil
	}
	subject := "policies of trust domain " + s.TrustDomain
	switch {
	case p.Error != "" && !p.Unread:
		all = append(all, Found("policy.failing", Warning, subject, "are stale: %s", p.Error))
	case p.Unread && !s.young():
		all = append(all, Found("policy.failing", Critical, subject, "are not sent to agents: %s", p.Error))
	case p.Unread && !onlyWaiting(p.Error):
		all = append(all, Found("policy.failing", Warning, subject, "are not sent to agents yet: %s", p.Error))
	}
	if p.Rejected > 0 {
		all = append(all, Found("policy.rejected", Critical, subject,
			"%d workloads have proxies that enforce earlier policies: %s",
			p.Rejected, strings.Join(p.Rejections, "; ")))
	}
	if p.Older > 0 {
		all = append(all, Found("policy.older", Warning, subject, "this server is behind: %d workloads keep newer policies than it has read: %s", p.Older, strings.Join(p.OlderNames, "; ")))
	}
	if p.Invalid > 0 {
		all = append(all, Found("policy.invalid", Warning, subject, "%d of %d objects are invalid: %s",
			p.Invalid, p.Objects, strings.Join(p.InvalidNames, "; ")))
	}
	if p.Unresolved > 0 {
		all = append(all, Found("policy.unresolved", Warning, subject, "%d objects have unresolved references: %s",
			p.Unresolved, strings.Join(p.UnresolvedNames, "; ")))
	}
	if p.Degraded > 0 {
		all = append(all, Found("policy.degraded", Warning, subject,
			"%d workloads have older agents that deny more than their policies do: %s",
			p.Degraded, strings.Join(p.DegradedNames, "; ")))
	}
	if p.WriteError != "" {
		all = append(all, Found("policy.unwritten", Warning, subject, "%s", p.WriteError))
	}
	return all
}
