package distribution

import (
	"cmp"
	"context"
	"encoding/hex"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/csr/evidence"
)

// This file is about the consumers of this server: what it knows of them goes into its note, and they hear that they should leave an issuer.

// defaultReissueRate is how many SVIDs per second this server asks its agents to replace. It leaves room for new pods.
const defaultReissueRate = 600

// Consumers returns what is known of those who have certificates of this server.
func (d Distributor) Consumers() *evidence.Ledger { return d.ledger }

// consumers says what the ledger is made of.
func (d *Distributor) consumers() evidence.Config {
	c := evidence.Config{
		Board: d.config.Board, Life: ca.DefaultTTL, MaxLife: ca.DefaultMaxTTL, Logger: d.config.Logger,
		Served: !d.config.Authority.First(), Line: d.config.Authority.Domain(), File: d.config.ConsumersFile, Sealer: d.config.Sealer,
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

// acknowledge says in the own note that this replica works by a document, and what it knows of its consumers for what that document asks.
func (d *Distributor) acknowledge(ctx context.Context, doc *authority.Document) error {
	d.awaitSiblings(ctx)
	state, since := doc.Domains[d.config.Domain.String()], uint64(0)
	if state.Rotation != nil {
		since = state.Rotation.Version
	}
	return d.ledger.Acknowledge(ctx, doc.Version, since, state.Goal())
}

// reissue has agents replace what they have of some issuers, spread over a time.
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
	n, rate := d.hub.SVIDs(), time.Duration(cmp.Or(d.config.ReissueRate, defaultReissueRate))
	return &chanceryv1.Reissue{Issuers: ids, Within: durationpb.New(max(time.Second, time.Duration(n)*time.Second/rate))}
}
