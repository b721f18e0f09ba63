package phases

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// maxCensusAge is how long a live replica's count of programs stays evidence. Consumers may move to a replica that no
// longer writes its record, and their earlier replica counts them only until their certificates from it expire.
const maxCensusAge = 5 * statusrecord.HeartbeatInterval / 2

// Doubt is a compatibility risk: consumers that reject some certificate features, or are not known to accept them.
type Doubt struct {
	Text    string
	Rejects bool   // they are known to reject one
	Count   uint64 // 0 if they cannot be counted

	onlyWarns bool // the program is only suspected of rejecting a cross-certificate, so no gate waits
}

// programCensus counts the consumers of all replicas by program, and finds those that may reject a chain. Package
// verifiers knows what each program supports.
type programCensus struct {
	doc      *document.Document
	state    *document.DomainState
	now      time.Time
	webhooks bool
	secrets  int // how many there are

	status  *replicaStatus
	reports *phaseReports
}

func newProgramCensus(in *phaseInput) *programCensus {
	return &programCensus{
		doc: in.doc, state: in.state, now: in.now, webhooks: in.evidence.Webhooks, status: newReplicaStatus(in),
		reports: newPhaseReports(in), secrets: countSecrets(in),
	}
}

// risks returns the doubts about some features, with the known rejections first, and the number of all consumers.
// current reports whether a live replica's record is recent enough.
func (pc *programCensus) risks(
	needs verifiers.Features, current func(*statusrecord.Record) bool,
) (all []Doubt, total uint64) {
	if needs&^verifiers.Universal == 0 {
		return nil, 0
	}
	counts, gaps := pc.count(current)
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
		all = slices.Concat(gaps, all, pc.outsideRisks(needs))
	}
	rank := map[bool]int{false: 1}
	slices.SortStableFunc(all, func(a, b Doubt) int { return cmp.Compare(rank[a.Rejects], rank[b.Rejects]) })
	return all, total
}

// outsideRisks describes the verifiers that no replica counts.
func (pc *programCensus) outsideRisks(needs verifiers.Features) (all []Doubt) {
	if d := verifiers.Parse(verifiers.SPIRE).Check(needs); pc.state.Followed != nil && !d.OK() {
		all = append(all, Doubt{Text: "the followed SPIRE deployment " + d.String(), Rejects: d.Rejects != 0})
	}
	unknown := verifiers.Verifier{}.Check(needs)
	if anyGo := verifiers.Parse(verifiers.Go).Check(needs); pc.webhooks && !anyGo.OK() {
		all = append(all, Doubt{Rejects: anyGo.Rejects != 0, Text: fmt.Sprintf("the Kubernetes API server, which calls "+
			"the webhooks, %s; look up its goVersion (`kubectl version -o yaml`) in "+
			"docs/integrations/verifiers.md", anyGo)})
	}
	// An issuer of SVIDs that is replaced under the same root does not change what most Secrets have.
	if r := pc.state.Rotation; pc.secrets > 0 && (r == nil || r.Kind == document.KindRoot) {
		all = append(all, Doubt{Text: fmt.Sprintf("each program that reads one of %s, or connects to one that does, %s",
			text.Count(pc.secrets, "Secret"), unknown)})
	}
	for _, name := range slices.Sorted(maps.Keys(pc.doc.Federated)) {
		if !pc.doc.Federated[name].Inherited() { // otherwise the parent's gate waits for it
			all = append(all, Doubt{Text: fmt.Sprintf("federated trust domain %s %s", name, unknown)})
		}
	}
	for _, x := range pc.state.DownstreamIssuers {
		line := Doubt{Text: fmt.Sprintf("the mesh of downstream server %s %s", x.To, unknown)}
		if pc.now.Before(x.Until) && !slices.Contains(all, line) {
			all = append(all, line)
		}
	}
	return all
}

// count adds up the replicas' counts, and describes the replicas whose consumers are not all counted. The record of a
// dead replica counts until its certificates have expired.
func (pc *programCensus) count(
	current func(*statusrecord.Record) bool,
) (counts []statusrecord.VerifierCount, gaps []Doubt) {
	gap := func(format string, args ...any) { gaps = append(gaps, Doubt{Text: fmt.Sprintf(format, args...)}) }
	seen := map[string]bool{}
	for i := range pc.doc.Logs {
		l := &pc.doc.Logs[i]
		n := pc.status.record(l.Replica)
		live := pc.status.isLive(l.Replica)
		if l.DeclaredDead != nil {
			// It may have served more consumers after its last record, even if that covers the phase.
			if until, _ := pc.status.stragglersUntil(l, unreachedGoal, live, false); pc.now.Before(until) {
				gap("replica %s was declared dead; the programs of its consumers are unknown until %s",
					l.Replica, text.Time(until))
			}
		}
		switch {
		case seen[l.Replica]:
			continue
		case !live && !pc.mayHaveConsumers(n):
			continue
		case live && !current(n):
			gap("replica %s has not reported its consumers yet", l.Replica)
		case live && pc.now.Sub(n.Seen) > maxCensusAge:
			gap("replica %s has not reported its consumers since %s", l.Replica, text.Time(n.Seen))
		case live && len(n.Evidence.Verifiers) == 0:
			gap("replica %s does not report the programs of its consumers", l.Replica)
		case pc.now.Before(n.Evidence.Lost.Add(clockSkew)):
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
func (pc *programCensus) mayHaveConsumers(n *statusrecord.Record) bool {
	return n != nil && (pc.now.Before(n.Evidence.MaxNotAfter.Add(clockSkew)) || pc.reports.settlesAny(n))
}

// Doubts returns the compatibility risks of some certificate features, with the known rejections first.
func Doubts(d *document.Document, td trust.Domain, e Evidence, needs verifiers.Features, now time.Time) []Doubt {
	in := beforeAnyReport(&phaseInput{doc: d, state: d.Of(td), evidence: e, now: now})
	all, _ := newProgramCensus(in).risks(needs, func(n *statusrecord.Record) bool { return n != nil })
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
