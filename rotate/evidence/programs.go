package evidence

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/text"
)

// This file has what agents have seen of their programs. A planned rotation waits for those that may reject the new
// chain or have not left the old one, and pauses when one begins to fail.

// program is one ReportedProgram. It is not stored, because the agent reports it again.
type program struct {
	name, pod, why string
	untested       bool      // it has not accepted the newest roots
	stuck          bool      // it has not left an old SVID
	issuer         uint64    // if it is stuck; 0 for any
	failure        string    // see syncwire.Failures; empty if it does not fail
	since          time.Time // when a program that had worked began to fail; otherwise zero
}

// programsOf returns the programs of a report, with their number and texts bounded.
func programsOf(m *chanceryv1.ConsumersState, now time.Time) (all []program) {
	for _, p := range m.GetPrograms()[:min(len(m.GetPrograms()), syncwire.MaxPrograms)] {
		x := program{
			name: shortenCopy(p.GetName(), maxName), pod: shortenCopy(p.GetPod(), maxName),
			why: shortenCopy(p.GetWhy(), maxWhy), failure: shortenCopy(p.GetFailure(), maxName),
			untested: p.GetUntested(), stuck: p.GetStuck(),
		}
		if len(p.GetIssuer()) > 0 {
			x.issuer = delivered.IssuerKey(p.GetIssuer())
		}
		if d := p.GetFailingFor(); d != nil { // an age, because the agent's clock may be wrong
			x.since = now.Add(-max(0, d.AsDuration())).Truncate(time.Second)
		}
		all = append(all, x)
	}
	return all
}

// keepStarts keeps the start time of each failure that an earlier report had too. An agent sends a failure's age, so
// the computed start would otherwise vary with the delay of each report.
func (x *report) keepStarts(earlier []report) {
	for i := range x.watched {
		p := &x.watched[i]
		for _, r := range earlier {
			for _, o := range r.watched {
				if o.name == p.name && !o.since.IsZero() && p.since.Sub(o.since).Abs() <= deliveryTime {
					p.since = o.since
				}
			}
		}
	}
}

// holds reports whether a planned rotation waits for the program. An issuer rotation does not wait for one that is
// stuck: its old certificates stay valid, and the next rotation must be able to start.
func (p *program) holds(a *target) bool {
	mayReject := p.untested && a.generation > 0
	staysBehind := p.stuck && a.live && len(a.leave) > 0 && a.isLeaving(p.issuer)
	return a.planned && (mayReject || staysBehind)
}

// heldBy returns the programs and consumers of a report that a rotation waits for although they were sent the new roots
// and SVIDs.
func (x *report) heldBy(a *target) (all []detail) {
	for _, p := range x.watched {
		if d := (detail{Name: p.name, Pod: p.pod, Why: p.why}); p.holds(a) {
			if p.failure != "" {
				d.Why = statusrecord.NeedsAction + d.Why
				d.needsAction = true
			}
			all = append(all, d)
		}
	}
	for _, d := range x.details {
		if a.awaitDelivered && d.assurance == syncwire.Delivered && d.Generation >= a.generation {
			d.Why = merelyDelivered
			d.needsAction = true
			if known, guessed := syncwire.OldRoots(d.unconfirmed); known || guessed {
				d.Why = statusrecord.NeedsAction + d.unconfirmed + " (rotation.awaitDelivered)"
			}
			all = append(all, d)
		}
	}
	if a.awaitDelivered && x.omittedDelivered > 0 {
		name := text.Count(int(x.omittedDelivered), "other consumer")
		all = append(all, detail{Name: name, Why: merelyDelivered, needsAction: true})
	}
	return all
}

// merelyDelivered is the reason for a consumer whose assurance is only syncwire.Delivered.
const merelyDelivered = statusrecord.NeedsAction + "nothing shows that it has loaded the new root " +
	"(rotation.awaitDelivered); give it a probe or a reload, or check it and override the gate"

// holdForPrograms keeps a consumer lagging for its programs. A connected agent then counts beyond the expiry of its
// certificates, which is the outage that the gate must not hide.
func (e *entry) holdForPrograms(a *target, v *verdict) {
	if a.awaitDelivered && e.client != nil && len(e.issued) > 0 && !v.behind {
		v.behind = true
		v.until = v.lastExpiry
		v.why = merelyDelivered
		v.reason = wait.NeedsAction
	}
	for i := range e.reports {
		x := &e.reports[i]
		programsMatter := a.planned && (len(x.watched) > 0 || a.awaitDelivered)
		if !programsMatter || len(x.heldBy(a)) == 0 {
			continue
		}
		if x.stream != nil {
			v.lastExpiry = max(v.lastExpiry, a.heldUntil())
			v.here = true
		}
		v.behind = true
		v.until = v.lastExpiry
		v.why, v.reason = x.summary(a)
	}
}

// withProgramsHeld prepares a report for the snapshot, which does not store programs. An untested program becomes
// generation 0, and a stuck one a certificate from its issuer, so that a restarted server still waits.
func (x report) withProgramsHeld() report {
	for _, p := range x.watched {
		if p.untested {
			x.generation = 0
		}
		if p.stuck {
			x.held = append(slices.Clip(x.held), leaf{issuer: p.issuer, until: x.expiry, at: x.at})
		}
	}
	return x
}

// Failure is a program of a connected agent that fails to use its SVID or roots.
type Failure struct {
	Laggard        // Process names the program, and Why completes a sentence about it
	Kind    string // see syncwire.Failures
	since   time.Time
}

// String says where the program is, and what it does.
func (f Failure) String() string {
	where := f.Name
	switch {
	case f.Pod != "":
		where = "pod " + f.Pod
	case f.Machine != "":
		where = "machine " + f.Machine
	}
	return fmt.Sprintf("%s %s (%s)", f.Process, f.Why, where)
}

// RefusesNewChain reports whether the program only refuses a chain under which nothing is issued yet.
func (f Failure) RefusesNewChain() bool {
	return f.Kind == syncwire.FailedProbe && strings.HasPrefix(f.Why, syncwire.RefusesNewChain)
}

func (e *entry) failures() []Failure {
	return e.programs(func(p program) bool { return p.failure != "" })
}

// programs returns the matching programs of a connected agent.
func (e *entry) programs(match func(program) bool) (all []Failure) {
	for _, x := range e.reports {
		for _, p := range x.watched {
			if x.stream != nil && match(p) {
				f := Failure{e.locate(Laggard{Name: e.displayName(), Connected: true}), p.failure, p.since}
				f.Process = p.name
				f.Why = p.why
				f.Pod = cmp.Or(p.pod, f.Pod)
				all = append(all, f)
			}
		}
	}
	return all
}

// Failures returns the failing programs of the connected agents, in the order of their descriptions.
func (l *Ledger) Failures() (all []Failure) {
	l.each(func(_ uint64, e *entry) { all = append(all, e.failures()...) })
	slices.SortFunc(all, func(a, b Failure) int { return cmp.Compare(a.String(), b.String()) })
	return all
}

// Untested describes the programs that have not accepted the newest roots, but do not count as failing yet.
func (l *Ledger) Untested() (all []string) {
	l.each(func(_ uint64, e *entry) {
		for _, f := range e.programs(func(p program) bool { return p.untested && p.failure == "" }) {
			all = append(all, f.String())
		}
	})
	slices.Sort(all)
	return all
}

// newest keeps the failure that began last.
type newest struct{ Failure }

func (n *newest) add(all []Failure) {
	for _, f := range all {
		tied := !f.since.IsZero() && f.since.Equal(n.since)
		if f.since.After(n.since) || (tied && f.String() < n.String()) {
			n.Failure = f
		}
	}
}

// record returns statusrecord.Evidence.Failure: the Unix time at which the failure began, a space, and its description.
func (n *newest) record() string {
	if n.since.IsZero() {
		return ""
	}
	return shorten(fmt.Sprint(n.since.Unix(), " ", strings.Join(strings.Fields(n.String()), " ")), statusrecord.MaxWhy)
}

// Assurance counts the consumers that are proven and those that acknowledge. It returns up to limit of those that are
// merely delivered to, and counts the others. An agent counts only at the replica that it is connected to.
func (l *Ledger) Assurance(now time.Time, limit int) (proven, acknowledged int, delivered []Laggard, omitted int) {
	add := func(one Laggard) {
		if len(delivered) < limit {
			delivered = append(delivered, one)
		} else {
			omitted++
		}
	}
	l.eachVerifier(now, func(consumer uint64, e *entry, v verdict) {
		row := e.locate(Laggard{
			Consumer: consumer, Name: e.displayName(), Until: time.Unix(int64(v.lastExpiry), 0),
			Connected: e.connected(), Why: "gets the roots with its certificates, and cannot acknowledge them",
		})
		if !e.agent && e.client != nil {
			add(row)
		}
		for _, x := range e.reports {
			if x.stream == nil {
				continue
			}
			proven += int(x.omittedProven)
			acknowledged += int(x.omittedAcknowledged)
			omitted += x.omitted - int(x.omittedProven+x.omittedAcknowledged)
			for _, d := range x.details {
				switch d.assurance {
				case syncwire.Proven:
					proven++
				case syncwire.Acknowledged:
					acknowledged++
				default:
					add(d.unconfirmedRow(row))
				}
			}
		}
	})
	return proven, acknowledged, delivered, omitted
}

// unconfirmedRow narrows the row of an agent to one consumer that is merely delivered to.
func (d detail) unconfirmedRow(one Laggard) Laggard {
	one.Process = d.Name
	one.course = &wait.Course{Workload: d.workload}
	one.Why = cmp.Or(d.unconfirmed, d.Why, "nothing shows that it loads new roots")
	one.Pod = cmp.Or(d.Pod, one.Pod)
	return one
}

// Assurances returns the consumers of connected agents that match. Why says what shows that each uses new roots.
func (l *Ledger) Assurances(match func(Laggard) bool) (all []Laggard) {
	l.each(func(_ uint64, e *entry) {
		for _, x := range e.reports {
			for _, d := range x.details {
				one := e.locate(Laggard{Process: d.Name, Why: d.assurance})
				one.Pod = cmp.Or(d.Pod, one.Pod)
				if e.isStandIn || x.stream == nil || d.assurance == "" || !match(one) {
					continue
				}
				if d.unconfirmed != "" {
					one.Why += ": " + d.unconfirmed
				}
				all = append(all, one)
			}
		}
	})
	return all
}
