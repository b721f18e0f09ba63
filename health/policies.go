package health

import (
	"strings"

	"github.com/chancery-project/chancery/internal/text"
)

// Policies is the state of a server's policies, if it has any configured.
type Policies struct {
	Error        string   `json:"error,omitempty"`      // sources that cannot be read
	Unread       bool     `json:"unread,omitempty"`     // not all sources have synced, so agents get no policies
	WriteError   string   `json:"writeError,omitempty"` // of statuses, and of the webhook's configuration
	Objects      int      `json:"objects"`
	Invalid      int      `json:"invalid"`
	InvalidNames []string `json:"invalidObjects,omitempty"` // the first few, with their errors
	Rejected     int      `json:"rejected"`                 // workloads whose proxies reject the compiled policies
	Rejections   []string `json:"rejections,omitempty"`     // the first few, with the proxies' errors
	// Older counts the workloads whose agents keep newer policies than this server has read.
	Older      int      `json:"older"`
	OlderNames []string `json:"olderNames,omitempty"` // the first few, with the versions that they have

	// Unresolved counts the objects that refer to missing or invalid ones.
	Unresolved      int      `json:"unresolved,omitempty"`
	UnresolvedNames []string `json:"unresolvedObjects,omitempty"`
}

func judgePolicies(p *Policies, trustDomain string, at moment) (all []Finding) {
	if p == nil {
		return nil
	}
	subject := "policies of trust domain " + trustDomain
	switch {
	case p.Unread && at.starting:
		all = append(all, Found("policy.failing", Unknown, subject, "are not sent to agents yet%s", because(p.Error)))
	case p.Unread:
		all = append(all, Found("policy.failing", Critical, subject, "are not sent to agents: %s", p.Error))
	case p.Error != "":
		all = append(all, Found("policy.failing", Warning, subject, "are stale: %s", p.Error))
	}
	if p.Rejected > 0 {
		all = append(all, Found("policy.rejected", Critical, subject,
			"%s proxies that do not enforce the current policies: %s",
			text.Phrase(p.Rejected, "workload has", "workloads have"), strings.Join(p.Rejections, "; ")))
	}
	if p.Older > 0 {
		all = append(all, Found("policy.older", Warning, subject,
			"this server is behind: %s newer policies than it has read: %s",
			text.Phrase(p.Older, "workload keeps", "workloads keep"), strings.Join(p.OlderNames, "; ")))
	}
	if p.Invalid > 0 {
		all = append(all, Found("policy.invalid", Warning, subject, "include %s of %d: %s",
			text.Count(p.Invalid, "invalid object"), p.Objects, strings.Join(p.InvalidNames, "; ")))
	}
	if p.Unresolved > 0 {
		all = append(all, Found("policy.unresolved", Warning, subject, "include %s with unresolved references: %s",
			text.Count(p.Unresolved, "object"), strings.Join(p.UnresolvedNames, "; ")))
	}
	if p.WriteError != "" {
		all = append(all, Found("policy.unwritten", Warning, subject, "%s", p.WriteError))
	}
	return all
}
