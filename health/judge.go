package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

const startupGrace = 30 * time.Second

// Judge returns the findings of a CA, the worst first.
func Judge(s *State) []Finding {
	all := slices.DeleteFunc(s.judge(), func(f Finding) bool { return f.Severity == Unknown })
	Sort(all)
	return all
}

// Pending describes what Judge does not report yet: what has not been checked since the server started, and failures
// that may still pass by themselves. A server is known to be healthy only if it has no findings and nothing is pending.
func Pending(s *State) (lines []string) {
	for _, f := range s.judge() {
		if f.Severity == Unknown {
			lines = append(lines, f.Sentence())
		}
	}
	for _, why := range s.Retrying {
		lines = collect.AppendNew(lines, "being retried: "+OneLine(why))
	}
	return lines
}

// judge returns the findings and the unknown results.
func (s *State) judge() (all []Finding) {
	at := momentOf(s)
	chain := caChain{at: at, certs: s.Certs, renewedBy: s.RenewedBy, maxTTL: s.MaxTTL, rotation: s.Rotation}
	store := storeCheck{at: at, store: s.Store, document: s.Document, serverReady: s.NotReady == "",
		renewalDue: chain.renewalDue(), reported: s.Reported}
	all = append(s.judgeServer(at), chain.judge()...)
	for i := range s.Keys {
		all = append(all, judgeKey(&s.Keys[i], at)...)
	}
	all = slices.Concat(all, store.judge(), judgeStorage(s.Storage, s.Time), judgeAuditLog(s.AuditLog),
		judgeIssuanceLog(s.IssuanceLog, s.Time), JudgeCapacity(s.Capacity), JudgeCapacity(s.AgentCapacity),
		judgeCRLs(s.CRLs, at), judgeRotation(s.Rotation, s.Time), judgeFederation(s.Federation, at),
		judgeBundleEndpoint(s.BundleEndpoint, s.Time), judgeJWT(s.JWT, at), judgeSPIRE(s.SPIRE),
		judgeClusters(s.Clusters, at), judgeKubernetes(s.Kubernetes, s.TrustDomain, at),
		judgePolicies(s.Policies, s.TrustDomain, at), judgeRequests(s.Requests))
	return withReported(all, s.Reported)
}

// Starting reports whether the server started too recently for its first checks, its agents and the other replicas to
// have reported.
func (s *State) Starting() bool { return s.Started != nil && s.Time.Sub(*s.Started) < startupGrace }

// judgeServer reports a server that is not ready, has no active issuer, or cannot use its bundle key or its issuer
// files.
func (s *State) judgeServer(at moment) (all []Finding) {
	if s.NotReady != "" {
		all = append(all, Found("server.not-ready", at.unlessStarting(Critical), "server of "+s.TrustDomain,
			"cannot issue: %s", s.NotReady))
	}
	signs := func(c Certificate) bool { return c.InUse && (c.Kind == KindIssuer || c.Kind == KindRoot) }
	if s.Document != nil && !slices.ContainsFunc(s.Certs, signs) {
		all = append(all, Found("issuer.missing", Critical, "trust domain "+s.TrustDomain, "has no active issuer"))
	}
	if d := s.Document; d != nil && d.BundleKeyError != "" {
		all = append(all, Found("bundle-key.unusable", Critical, "bundle key "+d.BundleKey, "cannot be used: %s",
			d.BundleKeyError))
	}
	if s.IssuerFiles != "" {
		all = append(all, Found("issuer-files.unusable", Warning, "issuer files",
			"were rejected, and the last good issuer stays in use: %s", s.IssuerFiles))
	}
	return all
}

// Span formats an age or a remaining time in at most two units.
func Span(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < 0:
		return "-" + Span(-d)
	case d >= 10*day:
		return fmt.Sprintf("%d d", d/day)
	}
	return text.Duration(d)
}
