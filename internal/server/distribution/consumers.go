package distribution

import (
	"cmp"
	"context"
	"encoding/hex"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/evidence"
)

// defaultReissueRate is how many SVIDs per second this server asks its agents to replace. It leaves room for new pods.
const defaultReissueRate = 600

// Consumers returns the ledger of the holders of this server's certificates.
func (d Distributor) Consumers() *evidence.Ledger { return d.ledger }

// consumers returns the ledger's config.
func (d *Distributor) consumers() evidence.Config {
	c := evidence.Config{
		Board: d.config.Board, Life: ca.DefaultTTL, MaxLife: ca.DefaultMaxTTL, Logger: d.config.Logger,
		Served: !d.config.Authority.First(), Line: d.config.Authority.Domain(), File: d.config.ConsumersFile,
		Sealer: d.config.Sealer,
	}
	if c.File != "" {
		c.Journal = filepath.Join(filepath.Dir(c.File), "consumers.journal")
	}
	c.Kin = func() bool {
		b, err := d.source.Bundle()
		return err == nil && len(b.Kin()) > 0
	}
	if p := d.config.Profile; p != nil {
		c.Life, c.MaxLife = p.DefaultTTL(), p.MaxTTL()
	}
	if d.config.Leaf != nil {
		c.Own = func() (string, time.Time) {
			leaf := d.config.Leaf()
			if leaf == nil {
				return "", time.Time{}
			}
			return hex.EncodeToString(leaf.AuthorityKeyId), leaf.NotAfter
		}
	}
	return c
}

// acknowledge records in this replica's status that it uses doc, with the evidence that doc's rotation needs.
func (d *Distributor) acknowledge(ctx context.Context, doc *authority.Document) error {
	d.awaitSiblings(ctx)
	state, since := doc.Domains[d.config.Domain.String()], uint64(0)
	if state.Rotation != nil {
		since = state.Rotation.Version
	}
	d.auditSkipped(state)
	d.ledger.SetRemoved(removedIssuers(state))
	return d.ledger.Acknowledge(ctx, doc.Version, since, state.Goal())
}

// removedIssuers returns the issuers that finished root rotations have removed.
func removedIssuers(state *document.DomainState) (ids []string) {
	for _, p := range state.Past {
		if p.Kind == document.KindRoot && p.Phase == document.PhaseRetire &&
			state.Get(document.KindIssuer, p.FromIssuer) == nil {
			ids = append(ids, p.FromIssuer)
		}
	}
	return ids
}

// reissue tells agents to replace the SVIDs of the given issuers, spread over time.
func (d *Distributor) reissue(leave []string) *chanceryv1.Reissue {
	var ids [][]byte
	for _, id := range leave {
		if raw, err := hex.DecodeString(id); err == nil {
			ids = append(ids, raw)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	return &chanceryv1.Reissue{Issuers: ids, Within: durationpb.New(d.ReissueTime())}
}

// ReissueTime returns how long this server gives its agents to replace all their SVIDs.
func (d *Distributor) ReissueTime() time.Duration {
	n, rate := d.hub.SVIDs(), time.Duration(cmp.Or(d.config.ReissueRate, defaultReissueRate))
	return max(time.Second, time.Duration(n)*time.Second/rate)
}
