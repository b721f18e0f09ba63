package evidence

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// This file answers whether the consumers' programs use the roots that they were sent.

// Assurance counts the consumers that are proven and those that acknowledge. It returns up to limit of those that are
// merely delivered to, and counts the others. An agent counts only at the replica that it is connected to.
func (p *Programs) Assurance(now time.Time, limit int) (proven, acknowledged int, delivered []Laggard, omitted int) {
	add := func(one Laggard) {
		if len(delivered) < limit {
			delivered = append(delivered, one)
		} else {
			omitted++
		}
	}
	c, unlock := p.lock()
	defer unlock()
	c.eachVerifier(now, func(consumer uint64, e *entry, v verdict) {
		row := locate(e, Laggard{
			Consumer: consumer, Name: e.displayName(), Until: time.Unix(int64(v.lastExpiry), 0),
			Connected: e.agent.connected(), Why: "gets the roots with its certificates, and cannot acknowledge them",
		})
		if !e.isAgent && e.client.renewer != nil {
			add(row)
		}
		for _, x := range e.agent.reports {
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
					add(unconfirmedRow(d, row))
				}
			}
		}
	})
	return proven, acknowledged, delivered, omitted
}

// Assurances returns the consumers of connected agents that match. Why says what shows that each uses new roots.
func (p *Programs) Assurances(match func(Laggard) bool) (all []Laggard) {
	p.table.each(func(_ uint64, e *entry) {
		for _, x := range e.agent.reports {
			for _, d := range x.details {
				one := locate(e, Laggard{Process: d.Name, Why: d.assurance})
				one.Pod = cmp.Or(d.Pod, one.Pod)
				if e.agent.isStandIn || x.stream == nil || d.assurance == "" || !match(one) {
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

// RootUse is statusrecord.RootUseOf with this replica's current consumers, which may be newer than its status record.
func (p *Programs) RootUse(live []document.LogState, now time.Time) statusrecord.RootUse {
	b := p.config.StatusRecords
	if b == nil {
		return statusrecord.RootUseOf(live, nil, now)
	}
	var u rootUse
	c, unlock := p.lock()
	c.eachVerifier(now, func(_ uint64, e *entry, v verdict) { u.add(c, e, v, &target{}, now) })
	unlock()
	mine := statusrecord.Record{Replica: b.Replica(), Seen: now,
		Evidence: statusrecord.Evidence{Lost: b.Mine().Evidence.Lost}}
	u.record(&mine.Evidence)
	return statusrecord.RootUseOf(live, append(slices.Clip(b.Others()), mine), now)
}

// filesNow returns the state of the files that this replica knows of now. Its status record may be older.
func (p *Programs) filesNow(now time.Time) (u fileUse) {
	c, unlock := p.lock()
	defer unlock()
	c.eachVerifier(now, func(_ uint64, e *entry, v verdict) { u.add(e, v, &target{}, c.previous) })
	return u
}

// HasFiles reports whether any consumer of this replica writes files.
func (p *Programs) HasFiles(now time.Time) bool {
	u := p.filesNow(now)
	return u.present || u.confirmed
}

// HasUnconfirmedFiles reports whether any consumer of this replica writes unconfirmed files.
func (p *Programs) HasUnconfirmedFiles(now time.Time) bool { return p.filesNow(now).present }

// UnconfirmedFiles returns up to limit writers of unconfirmed files, and counts the others that agents have named.
func (p *Programs) UnconfirmedFiles(now time.Time, limit int) (all []Laggard, omitted int) {
	c, unlock := p.lock()
	defer unlock()
	c.eachVerifier(now, func(consumer uint64, e *entry, _ verdict) {
		for i := range e.agent.reports {
			for _, d := range e.agent.reports[i].details {
				switch {
				case !d.files:
				case len(all) >= limit:
					omitted++
				default:
					agentRow := locate(e, Laggard{Consumer: consumer, Name: e.displayName(), Connected: e.agent.connected()})
					all = append(all, unconfirmedRow(d, agentRow))
				}
			}
		}
	})
	return all, omitted
}
