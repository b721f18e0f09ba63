package revocation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
	"unique"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
)

// Certificate is a certificate that matches a revocation.
type Certificate struct {
	Serial        string // hex
	SPIFFEID      string // empty, like Cluster, Node and Issuer, for a serial that is in no log
	Cluster, Node string
	Issuer        string // ID of its issuer; empty: not known
	NotAfter      time.Time
	Revocation    int // index of the first matching predicate

	issued int64 // Unix nanoseconds; 0 unless it is from this replica's log
}

// interned shares the strings that repeat, since hundreds of thousands may be kept.
func (c Certificate) interned() Certificate {
	for _, s := range []*string{&c.SPIFFEID, &c.Cluster, &c.Node, &c.Issuer} {
		*s = unique.Make(*s).Value()
	}
	return c
}

// gone reports whether a certificate has expired even by a slow clock.
func (c *Certificate) gone(now time.Time) bool { return now.After(c.NotAfter.Add(expiryGrace)) }

// errNoLog means that the predicate cannot be resolved.
var errNoLog = errors.New(
	"cannot find the matching certificates without an issuance log: set `issuanceLog` in the server's " +
		"config, run `chancery authority init` once, and start the server; certificates issued after that can " +
		"be revoked this way. Revoking a serial or an identity needs no log")

// resolve searches the log for new revocations, and new log entries for all. Caller holds mu.
func (m *Manager) resolve(ctx context.Context) error {
	log := m.config.Issuance
	p := m.predicates
	hasNewEntries := func() bool { return p.NeedLog() && log != nil && log.Size() != m.upTo }
	if m.resolved && !hasNewEntries() {
		return nil
	}
	if !m.resolved && p.NeedLog() { // confirming a revocation covers what this replica issued a moment ago
		_ = m.sequence() // the log reports its own failure, and the entries are found once it recovers
	}
	since := time.Now()
	if state := m.config.Authority.Document().Domains[m.config.Domain.String()]; state != nil &&
		state.LastCRL().Content != "" {
		if at := state.LastCRL().Time; at.Before(since) { // the latest CRLs still list what expired since
			since = at
		}
	}
	changed := !m.resolved
	keep := func(c Certificate) error {
		m.found[c.Serial] = c.interned()
		changed = true
		m.bound()
		return nil
	}
	var err error
	if m.upTo > 0 && m.searched < len(p.All) {
		added := NewPredicates(p.line, p.All[m.searched:])
		_, err = m.search(ctx, added, p, 0, since, func(index int64, c Certificate) error {
			if index >= m.upTo || c.Revocation < m.searched {
				return nil
			}
			return keep(c)
		})
	}
	if !m.resolved && p.NeedLog() {
		m.searchClosedLogs(ctx, since, keep)
	}
	var end int64
	if err == nil {
		end, err = m.scan(ctx, p, m.upTo, since, keep)
	}
	if changed {
		m.dirty = true
		m.own.shared = nil
		m.all = nil
		m.storeSet(err == nil || m.resolved)
	}
	if err != nil {
		if changed && len(m.dropped) > 0 { // another attempt would count them twice
			m.forget()
		}
		return err
	}
	m.resolved = true
	m.searched = len(p.All)
	m.upTo = end
	return nil
}

// scan calls each for every matching certificate from a log index on, except those long expired at since. It returns
// the log's size.
func (m *Manager) scan(
	ctx context.Context, p *Predicates, from int64, since time.Time, each func(Certificate) error,
) (int64, error) {
	return m.search(ctx, p, p, from, since, func(_ int64, c Certificate) error { return each(c) })
}

// keptDivisor limits the part of a CRL's room that goes to the certificates of issuers that are kept for an undo. Other
// replicas need them if this one is absent then, but replacing the root must still make room on full CRLs.
const keptDivisor = 10

func keptForUndo(s *document.DomainState, issuer string) bool {
	is := func(a document.Authority) bool { return a.ID == issuer }
	return s.Undo != nil && slices.ContainsFunc(s.Undo.Authorities, is)
}

// search is scan with the log index of each certificate. It decodes only the entries that filter may match.
func (m *Manager) search(
	ctx context.Context, filter, p *Predicates, from int64, since time.Time, each func(int64, Certificate) error,
) (int64, error) {
	if m.config.Issuance == nil || len(p.All) == 0 {
		return 0, nil
	}
	return m.searchLog(ctx, m.config.Issuance.Dir(), m.config.Issuance.PublicKey(), filter, p, from, since, each)
}

// searchLog is search for the log with this directory and public key.
func (m *Manager) searchLog(
	ctx context.Context, dir, key string, filter, p *Predicates, from int64, since time.Time,
	each func(int64, Certificate) error,
) (int64, error) {
	r, err := verify.OpenReader(dir, key)
	if err != nil {
		return from, fmt.Errorf("finding revoked certificates: %w", err)
	}
	now := time.Now()
	if from == 0 {
		// The extra hour allows for clock adjustments.
		if from, err = r.IndexOf(now.Add(-ca.LeafTTLLimit - time.Hour)); err != nil {
			return 0, fmt.Errorf("finding revoked certificates: %w", err)
		}
	}
	alive := since.Add(-expiryGrace)
	q := verify.Query{From: from, Keep: func(raw []byte) bool { return filter.MayMatch(raw, alive) }}
	doc := m.config.Authority.Document()
	state := doc.Of(m.config.Domain)
	issuers := issuersOf(state, doc.Imported)
	spare := m.maxEntries / keptDivisor
	err = r.Search(ctx, q, func(f verify.Found) error {
		e := f.Entry
		i := p.Match(&e.Record)
		if i < 0 || e.Event != audit.Intent || e.NotAfter == nil {
			return nil
		}
		// An issuer that is missing since later may have been lost in a restore, and its root is still trusted.
		if p.All[i].Serial == "" && issuers.underRemovedRoot(e.Issuer, e.Time) {
			if spare == 0 || !keptForUndo(state, e.Issuer) {
				return nil
			}
			spare--
		}
		return each(f.Index, Certificate{
			Serial: e.Serial, SPIFFEID: e.SPIFFEID, Cluster: e.Requester.Cluster, Node: e.Requester.Node,
			Issuer: e.Issuer, NotAfter: e.NotAfter.UTC().Truncate(time.Second), Revocation: i,
			issued: e.Time.UnixNano(),
		})
	})
	if err != nil {
		return from, fmt.Errorf("finding revoked certificates: %w", err)
	}
	return r.Checkpoint.Size, nil
}
