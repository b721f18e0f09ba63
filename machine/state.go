package machine

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/trust"
)

// storedState is this replica's copy of the authority document, and of the rows with the machines and their tokens.
type storedState struct {
	replica *replica.Replica
	rows    *rows.Table
}

func (s storedState) document() *document.Document { return s.rows.Document() }

// id returns the ID with a path in the current trust domain.
func (s storedState) id(path string) (trust.ID, error) {
	return trust.ParseID(s.document().CurrentDomain(s.replica.Domain()).URI() + path)
}

// bundleKey returns the public key that machines pin.
func (s storedState) bundleKey() ([]byte, error) {
	if d := s.document().Of(s.replica.Domain()); d != nil && d.BundleKey != nil {
		return d.BundleKey.Public, nil
	}
	return nil, errors.New("the CA has no bundle key yet; check `chancery status` and try again")
}

// recovered returns the time of the last recovery from a theft, or zero.
func (s storedState) recovered() time.Time {
	if d := s.document().Of(s.replica.Domain()); d != nil && d.Recovered != nil {
		return d.Recovered.Time
	}
	return time.Time{}
}

// add stores a change that adds entries, unless they would then take more than share percent of their limit.
func (s storedState) add(ctx context.Context, share int, f func(tx *rows.Tx, now time.Time) error) error {
	err := s.rows.Change(ctx, func(tx *rows.Tx) error {
		tx.Share = share
		return f(tx, time.Now().UTC())
	})
	if errors.Is(err, rows.ErrFull) {
		return deny(codes.FailedPrecondition, csr.ReasonMachineLimit,
			"%v; machines.purgeAfter or a method's lifetime removes machines automatically", err)
	}
	return err
}

// prune removes what has expired.
func (s storedState) prune(ctx context.Context, now time.Time) error {
	return errors.Join(
		pruneKind(ctx, s.rows, rows.Machines, now), pruneKind(ctx, s.rows, rows.JoinTokens, now),
		pruneKind(ctx, s.rows, rows.UsedTokens, now.Add(-keepUsed)))
}

// pruneKind removes the entries that had expired at a time. It stops while the backlog of the rows is high.
func pruneKind[T any](ctx context.Context, t *rows.Table, kind rows.Kind[T], at time.Time) error {
	for len(kind.Expired(t, at, 1)) > 0 {
		if backlogged(t) {
			return nil
		}
		if err := t.Change(ctx, func(tx *rows.Tx) error {
			for _, name := range kind.Expired(tx, at, pruneBatch) {
				kind.Delete(tx, name)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// backlogged reports whether background changes should wait for the rows to be written.
func backlogged(t *rows.Table) bool {
	used, limit := t.Backlog()
	return used > limit/2
}

// live returns the machine that is enrolled under a name, or nil.
func live(v rows.Reader, name string, now time.Time) *document.Machine {
	if m := rows.Machines.Get(v, name); m != nil && !m.Expired(now) {
		return m
	}
	return nil
}
