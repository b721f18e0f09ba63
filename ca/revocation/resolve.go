package revocation

import (
	"context"
	"errors"
	"fmt"
	"time"
	"unique"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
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
}

// brief leaves out what is only for display, since hundreds of thousands may be kept.
func (c *Certificate) brief() Certificate {
	return Certificate{
		Serial: c.Serial, Issuer: unique.Make(c.Issuer).Value(), NotAfter: c.NotAfter, Revocation: c.Revocation,
	}
}

// gone reports whether a certificate has expired even by a slow clock.
func (c *Certificate) gone(now time.Time) bool { return now.After(c.NotAfter.Add(expiryGrace)) }

// errNoLog means that the predicate cannot be resolved.
var errNoLog = errors.New(
	"cannot find the matching certificates without an issuance log: set `issuanceLog` in the server's " +
		"config, run `chancery authority init` once, and start the server; certificates issued after that can " +
		"be revoked this way. Revoking by serial needs no log")

// scan calls each for every matching certificate from a log index on, except those long expired at since. It returns
// the log's size.
func (m *Manager) scan(
	ctx context.Context, p *Predicates, from int64, since time.Time, each func(Certificate) error,
) (int64, error) {
	if m.config.Issuance == nil || len(p.All) == 0 {
		return 0, nil
	}
	r, err := verify.OpenReader(m.config.Issuance.Dir(), m.config.Issuance.PublicKey())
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
	q := verify.Query{From: from, Keep: func(raw []byte) bool { return p.MayMatch(raw, alive) }}
	err = r.Search(ctx, q, func(f verify.Found) error {
		e := f.Entry
		i := p.Match(&e.Record)
		if i < 0 || e.Event != audit.Intent || e.NotAfter == nil {
			return nil
		}
		return each(Certificate{
			Serial: e.Serial, SPIFFEID: e.SPIFFEID, Cluster: e.Requester.Cluster, Node: e.Requester.Node,
			Issuer:   e.Issuer,
			NotAfter: e.NotAfter.UTC().Truncate(time.Second), Revocation: i,
		})
	})
	if err != nil {
		return from, fmt.Errorf("finding revoked certificates: %w", err)
	}
	return r.Checkpoint.Size, nil
}
