// Package formats finishes an upgrade by raising the stored format, lowers it again for a rollback, and reports the
// work that waits for a newer format. The gate itself is in package replica.
package formats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/api/operatorv1"
	"github.com/chancery-project/chancery/internal/lib/clock"
	"github.com/chancery-project/chancery/internal/machines/rows"
)

// checkEvery is how often the leader compares the stored format with the configured one.
const checkEvery = 2 * time.Second

// Controller changes the stored format.
type Controller struct {
	Replica *replica.Hold
	Rows    *rows.Table
	Logger  *slog.Logger
	// Configured is state.format, or 0.
	Configured int
	// Features holds the config keys that are set and would raise the format again, with the format of each.
	Features map[string]int

	failure atomic.Pointer[string] // why the configured format is not reached; nil if it is
}

// Run raises the stored format to the configured one, while this replica is the leader and until ctx is canceled.
func (c *Controller) Run(ctx context.Context) error {
	if d := c.Replica.Document(); !d.Allows(max(document.NewestFormat(), c.Configured)) && c.Configured <= d.Format {
		c.Logger.Info("the state keeps its format so that you can roll back; `chancery state upgrade` raises it",
			"format", d.Format, "newest", document.NewestFormat())
	}
	for tick := time.Tick(checkEvery); c.Configured != 0 && clock.Await(ctx, tick); {
		if err := c.reconcile(ctx); err == nil || errors.Is(err, replica.ErrNotLeader) {
			c.failure.Store(nil)
		} else if was := c.failure.Swap(new(err.Error())); ctx.Err() == nil && (was == nil || *was != err.Error()) {
			c.Logger.Warn("cannot raise the state's format to state.format yet", "reason", err.Error())
		}
	}
	<-ctx.Done()
	return nil
}

func (c *Controller) reconcile(ctx context.Context) error {
	if c.Replica.Document().Format >= c.Configured || !c.Replica.IsLeader() {
		return nil
	}
	return c.Replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		if next.Format >= c.Configured {
			return replica.ErrUnchanged
		}
		next.SetFormat(c.Configured, "the config key state.format")
		return nil
	})
}

// Problems returns the finding for the work that waits.
func (c *Controller) Problems() []*chanceryv1.GetStatusResponse_Problem {
	var why []string
	if work := c.Replica.Waiting(); len(work) > 0 {
		why = append(why, "this work waits for `chancery state upgrade`: "+strings.Join(work, "; "))
	}
	if failure := c.failure.Load(); failure != nil {
		why = append(why, fmt.Sprintf("state.format is %d, but %s", c.Configured, *failure))
	}
	if len(why) == 0 {
		return nil
	}
	return []*chanceryv1.GetStatusResponse_Problem{{
		Id: "upgrade.unfinished", Subject: "state",
		Text: fmt.Sprintf("has format %d; %s", c.Replica.Document().Format, strings.Join(why, "; ")),
	}}
}

// Change upgrades or downgrades the state at an admin's request.
func (c *Controller) Change(ctx context.Context, q *operatorv1.ChangeFormatRequest) (*operatorv1.FormatChange, error) {
	result := &operatorv1.FormatChange{Newest: uint32(document.NewestFormat())}
	err := c.Replica.Change(ctx, func(next *document.Document) error {
		before := c.Replica.Document()
		to, err := c.apply(next, q)
		result.From = uint32(before.Format)
		result.To = uint32(to)
		result.Effect = document.FormatEffect(before.Format, to)
		for name, s := range before.Domains {
			if s.Undo != nil && next.Domains[name].Undo == nil {
				result.Effect = "The root " + s.Undo.Root + " is no longer kept, so its rotation cannot be undone."
			}
		}
		if before.Needs() >= document.CrossFormat && to < document.CrossFormat {
			result.Effect = strings.TrimSpace(result.Effect + " Roots no longer cross-sign by default, and their " +
				"cross-certificates are forgotten: a program that has only an earlier root rejects new SVIDs.")
		}
		if before.DerivedNames && !next.DerivedNames {
			result.Effect = strings.TrimSpace(result.Effect +
				" SVIDs no longer get derived common names, unless the config has `defaultCommonName: derived`.")
		}
		if err != nil || !q.GetDryRun() {
			return err
		}
		if _, err = next.SettleFormat(before); err == nil && !before.Allows(to) {
			err = c.Replica.CheckReplicas(ctx, to)
		}
		if err != nil {
			return err
		}
		return replica.ErrUnchanged
	})
	return result, err
}

// apply changes next as requested, and returns the format that it will have.
func (c *Controller) apply(next *document.Document, q *operatorv1.ChangeFormatRequest) (int, error) {
	to := int(q.GetFormat())
	if !q.GetDowngrade() {
		to = cmp.Or(to, document.NewestFormat())
		if to <= next.Format {
			return next.Format, replica.ErrUnchanged
		}
		next.SetFormat(to, "the command `state upgrade`")
		return to, nil
	}
	if to >= next.Format {
		return next.Format, replica.ErrUnchanged
	}
	if lowest := new(document.Document).Needs(); to < lowest {
		return 0, fmt.Errorf("format %d is out of range; the lowest is %d", to, lowest)
	}
	if c.Configured > to {
		return 0, errRaisesAgain("state.format", c.Configured)
	}
	for key, format := range c.Features {
		if format > to {
			return 0, errRaisesAgain(key, format)
		}
	}
	if to < document.RowsFormat {
		if err := c.Rows.MoveInline(next); err != nil {
			return 0, err
		}
	}
	next.DropOptional(to)
	next.SetFormat(to, "the command `state downgrade`")
	return to, nil
}

func errRaisesAgain(key string, format int) error {
	return fmt.Errorf("the config key %s would raise the format to %d again; first remove it from every server, "+
		"and restart them", key, format)
}
