package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/task"
)

// This file raises the stored format at an admin's request, or to the one in the config. That locks out the releases
// that cannot read it. Package replica checks the replicas and writes the audit record.

// formatCheckInterval is how often the leader compares the stored format with the configured one.
const formatCheckInterval = 2 * time.Second

// formatController raises the stored format.
type formatController struct {
	Replica *replica.Replica
	Logger  *slog.Logger
	// Configured is state.format, or 0.
	Configured int
}

// Run raises the stored format to the configured one once this replica is the leader.
func (c *formatController) Run(ctx context.Context) error {
	due := func() bool { return c.Replica.Document().Format < c.Configured }
	if !due() {
		return nil
	}
	return task.Loop{Every: formatCheckInterval, Delayed: true, Failure: &task.Failure{
		Logger: c.Logger, Message: "cannot raise the state's format to state.format yet", EachReason: true,
	}}.Run(ctx, func(ctx context.Context) error {
		if !due() || !c.Replica.IsLeader() {
			return task.ErrIdle
		}
		err := c.Replica.ChangeAsLeader(ctx, func(next *document.Document) error { return raiseFormat(next, c.Configured) })
		if errors.Is(err, replica.ErrNotLeader) {
			return task.ErrIdle
		}
		return err
	})
}

// Change raises the stored format at an admin's request.
func (c *formatController) Change(ctx context.Context, q *adminv1.ChangeFormatRequest) (*adminv1.FormatChange, error) {
	result := &adminv1.FormatChange{Newest: document.NewestFormat}
	err := c.Replica.Change(ctx, func(next *document.Document) error {
		result.From = uint32(next.Format)
		err := raiseFormat(next, int(cmp.Or(q.GetFormat(), result.GetNewest())))
		result.To = uint32(next.Format)
		if err == nil && q.GetDryRun() {
			return cmp.Or(c.Replica.CheckReplicas(ctx, next.Format), replica.ErrUnchanged)
		}
		return err
	})
	return result, err
}

// raiseFormat sets a document's format. It returns replica.ErrUnchanged if the format is already that high.
func raiseFormat(next *document.Document, to int) error {
	switch {
	case to > document.NewestFormat:
		return fmt.Errorf("format %d is unknown; this binary supports up to %d", to, document.NewestFormat)
	case to <= next.Format:
		return replica.ErrUnchanged
	}
	next.Format = to
	return nil
}
