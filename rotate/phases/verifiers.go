package phases

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// This file finds the consumers that may reject the successor's chain. The needs of a chain are the algorithms and
// constraints that a verifier must support. The census counts the consumers by program, and package verifiers knows
// what each program supports.

// GateVerifiers holds a rotation until every consumer is known to accept the successor's algorithms and constraints.
// An acknowledgment does not show that: Envoy acknowledges a root that it cannot use.
const GateVerifiers = "verifiers"

// maxCensusAge is how long a live replica's count of programs stays evidence. Consumers may move to a replica that no
// longer writes its record, and their earlier replica counts them only until their certificates from it expire.
const maxCensusAge = 5 * statusrecord.HeartbeatInterval / 2

// crossStopTime is how long agents get to replace their SVIDs after a stop of the cross-certificate.
const crossStopTime = time.Minute

// ChainNeeds returns what verifiers must support to accept the leaves of an issuer under a root. Either may be nil.
func ChainNeeds(root, issuer *document.Authority) (needs verifiers.Features) {
	var path []*x509.Certificate
	if issuer != nil {
		if all, err := issuer.Path(); err == nil { // otherwise no server signs with it
			path = all
		}
	}
	if root != nil {
		if c, err := root.X509(); err == nil {
			if i := slices.IndexFunc(path, c.Equal); i >= 0 {
				path = path[:i]
			}
			path = append(path, c)
		}
		if root.SVIDKeyType != "" {
			needs = verifiers.Keys(verifiers.Leaf, root.SVIDKeyType)
		}
	}
	return needs | verifiers.OfChain(path...)
}

// IssuerNeeds is ChainNeeds for an issuer under its own root.
func IssuerNeeds(s *document.DomainState, issuer *document.Authority) verifiers.Features {
	if issuer == nil {
		return 0
	}
	return ChainNeeds(s.Authorities.Get(document.KindRoot, issuer.RootID()), issuer)
}

// Added returns the features that the current rotation introduces, apart from those that every verifier accepts.
func Added(s *document.DomainState) verifiers.Features {
	return addedToPath(s) | addedAfterPath(s, time.Now())
}

// addedAfterPath returns verifiers.CrossCertificate if the successor's SVIDs carry this CA's cross-certificate, or did
// so within crossStopTime.
func addedAfterPath(s *document.DomainState, now time.Time) verifiers.Features {
	c := s.CrossSigning().Next(now)
	if c == nil || s.Rotation.Back {
		return 0
	}
	wasServed := s.Rotation.HasSigned() && c.Changed.After(s.Rotation.Since)
	mayBeInUse := wasServed && now.Sub(c.Changed).Abs() < crossStopTime
	if c.Stopped && !mayBeInUse {
		return 0
	}
	return verifiers.CrossCertificate
}

// addedToPath returns the features of the successor's chain that the predecessor's lacks, apart from those that every
// verifier accepts.
func addedToPath(s *document.DomainState) verifiers.Features {
	r := s.Rotation
	if r == nil || r.Back { // the consumers have worked with the predecessor
		return 0
	}
	to := IssuerNeeds(s, s.Succession().Successor())
	if to == 0 {
		to = ChainNeeds(s.Authorities.Get(document.KindRoot, r.ToRoot), nil)
	}
	if to &^= verifiers.Universal; to == 0 {
		return 0
	}
	return to &^ IssuerNeeds(s, s.Succession().Predecessor())
}

// Doubt is a compatibility risk: consumers that reject some certificate features, or are not known to accept them.
type Doubt struct {
	Text    string
	Rejects bool   // they are known to reject one
	Count   uint64 // 0 if they cannot be counted

	onlyWarns bool // the program is only suspected of rejecting a cross-certificate, so no gate waits
}

// Doubts returns the compatibility risks of some certificate features, with the known rejections first.
func Doubts(d *document.Document, td trust.Domain, e Evidence, needs verifiers.Features, now time.Time) []Doubt {
	v := (&view{d: d, s: d.Of(td), e: e, now: now}).uncovered()
	all, _ := v.risks(needs, func(n *statusrecord.Record) bool { return n != nil })
	return all
}

// uncovered returns a view of a phase that no status record covers.
func (v *view) uncovered() *view {
	future := *v
	future.r = &document.Rotation{Version: math.MaxUint64}
	future.goal = document.Goal{Generation: math.MaxUint64}
	return &future
}

// risks returns the doubts about some features, with the known rejections first, and the number of all consumers.
// current reports whether a live replica's record is recent enough.
func (v *view) risks(needs verifiers.Features, current func(*statusrecord.Record) bool) (all []Doubt, total uint64) {
	if needs&^verifiers.Universal == 0 {
		return nil, 0
	}
	counts, gaps := v.census(current)
	for _, c := range counts {
		total += c.Count
		program := verifiers.Parse(c.Verifier)
		if d := program.Check(needs); !d.OK() {
			all = append(all, Doubt{
				Text:    fmt.Sprintf("%s %s%s: %s", program.ClassName(), d, settingsHint(program, needs), examples(c)),
				Rejects: d.Rejects != 0, Count: c.Count,
				onlyWarns: d == verifiers.Verdict{Unknown: verifiers.CrossCertificate},
			})
		}
	}
	// Uncounted consumers matter only if an unknown program may reject the features.
	if !(verifiers.Verifier{}).Check(needs).OK() {
		all = slices.Concat(gaps, all, v.outsideRisks(needs))
	}
	rank := map[bool]int{false: 1}
	slices.SortStableFunc(all, func(a, b Doubt) int { return cmp.Compare(rank[a.Rejects], rank[b.Rejects]) })
	return all, total
}

// outsideRisks describes the verifiers that no replica counts.
func (v *view) outsideRisks(needs verifiers.Features) (all []Doubt) {
	if d := verifiers.Parse(verifiers.SPIRE).Check(needs); v.s.Followed != nil && !d.OK() {
		all = append(all, Doubt{Text: "the followed SPIRE deployment " + d.String(), Rejects: d.Rejects != 0})
	}
	unknown := verifiers.Verifier{}.Check(needs)
	if anyGo := verifiers.Parse(verifiers.Go).Check(needs); v.e.Webhooks && !anyGo.OK() {
		all = append(all, Doubt{Rejects: anyGo.Rejects != 0, Text: fmt.Sprintf("the Kubernetes API server, which calls "+
			"the webhooks, %s; look up its goVersion (`kubectl version -o yaml`) in "+
			"docs/integrations/verifiers.md", anyGo)})
	}
	for _, name := range slices.Sorted(maps.Keys(v.d.Federated)) {
		if !v.d.Federated[name].Inherited() { // otherwise the parent's gate waits for it
			all = append(all, Doubt{Text: fmt.Sprintf("federated trust domain %s %s", name, unknown)})
		}
	}
	for _, x := range v.s.DownstreamIssuers {
		line := Doubt{Text: fmt.Sprintf("the mesh of downstream server %s %s", x.To, unknown)}
		if v.now.Before(x.Until) && !slices.Contains(all, line) {
			all = append(all, line)
		}
	}
	return all
}

// settingsHint names the remedy for a program that lacks only settings.
func settingsHint(program verifiers.Verifier, needs verifiers.Features) string {
	program.Configured = true
	if program.Check(needs).OK() {
		return " without the settings in docs/security/post-quantum.md"
	}
	return ""
}

// census adds up the replicas' counts, and describes the replicas whose consumers are not all counted. The record of a
// dead replica counts until its certificates have expired.
func (v *view) census(current func(*statusrecord.Record) bool) (counts []statusrecord.VerifierCount, gaps []Doubt) {
	gap := func(format string, args ...any) { gaps = append(gaps, Doubt{Text: fmt.Sprintf(format, args...)}) }
	seen := map[string]bool{}
	for i := range v.d.Logs {
		l := &v.d.Logs[i]
		n := v.record(l.Replica)
		live := v.isLive(l.Replica)
		if l.DeclaredDead != nil {
			// It may have served more consumers after its last record, even if that covers the phase.
			if until, _ := v.uncovered().stragglersUntil(l, live); v.now.Before(until) {
				gap("replica %s was declared dead; the programs of its consumers are unknown until %s",
					l.Replica, text.Time(until))
			}
		}
		switch {
		case seen[l.Replica]:
			continue
		case !live && !v.mayHaveConsumers(n):
			continue
		case live && !current(n):
			gap("replica %s has not reported its consumers yet", l.Replica)
		case live && v.now.Sub(n.Seen) > maxCensusAge:
			gap("replica %s has not reported its consumers since %s", l.Replica, text.Time(n.Seen))
		case live && len(n.Evidence.Verifiers) == 0:
			gap("replica %s does not report the programs of its consumers", l.Replica)
		case v.now.Before(n.Evidence.Lost.Add(clockSkew)):
			gap("replica %s has lost track of some consumers; their programs are unknown until %s",
				l.Replica, text.Time(n.Evidence.Lost))
		}
		if seen[l.Replica] = true; n != nil {
			counts = addCounts(counts, n.Evidence.Verifiers)
		}
	}
	return counts, gaps
}

// mayHaveConsumers reports whether a dead replica's record may describe a consumer that still counts. n may be nil.
func (v *view) mayHaveConsumers(n *statusrecord.Record) bool {
	return n != nil && (v.now.Before(n.Evidence.MaxNotAfter.Add(clockSkew)) || v.settlesAny(n))
}

// settlesAny reports whether a record has settled a consumer that another replica still lists as lagging. That replica
// does not count the consumer's programs, so this record must.
func (v *view) settlesAny(n *statusrecord.Record) bool {
	return slices.ContainsFunc(v.phaseRecords(), func(o *statusrecord.Record) bool {
		return slices.ContainsFunc(o.Evidence.Behind, func(b statusrecord.Behind) bool {
			_, settled := slices.BinarySearch(n.Evidence.Settled, b.Consumer)
			return settled && v.now.Before(b.Until.Add(clockSkew))
		})
	})
}

// addCounts adds counts to sum, which is sorted by program.
func addCounts(sum, more []statusrecord.VerifierCount) []statusrecord.VerifierCount {
	for _, c := range more {
		i, has := slices.BinarySearchFunc(sum, c.Verifier, func(x statusrecord.VerifierCount, id string) int {
			return cmp.Compare(x.Verifier, id)
		})
		if !has {
			sum = slices.Insert(sum, i, statusrecord.VerifierCount{Verifier: c.Verifier})
		}
		sum[i].Count += c.Count
		sum[i].Names = append(sum[i].Names, c.Names...)
	}
	return sum
}

// examples names some of the consumers. One that has moved between replicas may be counted twice.
func examples(c statusrecord.VerifierCount) string {
	const most = 5
	names := slices.Compact(slices.Sorted(slices.Values(c.Names)))
	names = names[:min(len(names), most)]
	if uint64(len(names)) >= c.Count {
		return strings.Join(names, "; ")
	}
	return text.Count(int(c.Count), "consumer") + ", such as " + strings.Join(names, "; ")
}

// verifiers waits for the consumers that are not known to accept what the rotation introduces. In distribute, that
// keeps the successor from signing. Later it keeps the old root, and so the rollback, for consumers that arrive late.
// An admin who has overridden the gate once has accepted the unknown programs, so only those that are known to reject
// the successor hold a later phase.
func (v *view) verifiers() Gate {
	needs := addedToPath(v.s) | addedAfterPath(v.s, v.now)
	// A tainted predecessor cannot come back, so waiting would only keep it trusted.
	if needs == 0 || (v.r.Phase == document.PhaseReissue && v.r.Reason == document.ReasonCompromised) {
		return Gate{}
	}
	accepted := slices.ContainsFunc(v.r.Overrides, func(o document.Override) bool {
		return o.Gate == GateVerifiers && o.Phase != v.r.Phase
	})
	risks, total := v.risks(needs, v.coversPhase)
	g := Gate{Name: GateVerifiers, Have: total, Want: total}
	for _, d := range risks {
		if d.Rejects || (!accepted && !d.onlyWarns) {
			g.add(wait.Wait{Why: d.Text})
			g.Have -= d.Count
			g.rejected = g.rejected || d.Rejects
		}
	}
	g.Passed = len(g.Waiting) == 0
	ofCross, _ := v.risks(needs&verifiers.CrossCertificate, v.coversPhase)
	if len(ofCross) > 0 && ofCross[0].Rejects {
		remedy := v.crossRemedy()
		g.add(remedy)
		for i := 0; needs == verifiers.CrossCertificate && i < len(g.waits); i++ { // the stop ends every wait
			g.waits[i].Expected = remedy.Expected
			g.waits[i].Command = remedy.Command
			g.waits[i].Remedy = remedy.Remedy
		}
	}
	return g
}

// crossRemedy says how the wait for a consumer that rejects the cross-certificate ends.
func (v *view) crossRemedy() wait.Wait {
	w := wait.Wait{Who: "the cross-certificate"}
	if c := v.s.CrossSigning().Next(v.now); c.Stopped {
		w.Expected = c.Changed.Add(crossStopTime)
		w.Why = w.Who + ": is stopped, and agents have until " + text.Time(w.Expected) + " to replace their SVIDs"
		return w
	}
	w.Run("chancery rotate cross-certificate stop")
	w.Why = w.Who + ": " + statusrecord.NeedsAction + "run `" + w.Command + "`"
	return w
}

// HoldsDeadline reports whether a gate waits for consumers that are known to reject the successor. A deadline does not
// skip those: unlike consumers that are merely late, they would never recover.
func HoldsDeadline(gates []Gate) bool {
	return slices.ContainsFunc(gates, func(g Gate) bool { return g.rejected && !g.Passed })
}
