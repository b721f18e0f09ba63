package access

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
)

// Each viewer gets readsPerWindow audit records in a window, and one more that counts the rest. Admin records are kept
// forever, so a viewer could otherwise fill the disk.
const (
	readsPerWindow = 60
	readWindow     = time.Hour
)

func newReadBudget(log *audit.Log) *limits.Rate[string] {
	return limits.NewWindowRate(readWindow, readsPerWindow, func(viewer string, omitted int) {
		_ = log.AppendAsync(audit.Record{Event: audit.Admin, Actor: viewer,
			Detail: text.Count(omitted, "more read") + " in the last " + text.Duration(readWindow)})
	})
}

// budgetKey is the context key of the budget of a viewer's call.
type budgetKey struct{}

// overBudget counts a viewer's record, and reports whether it is one too many.
func overBudget(ctx context.Context, actor string) bool {
	reads, viewer := ctx.Value(budgetKey{}).(*limits.Rate[string])
	if !viewer {
		return false
	}
	_, ok := reads.Allow(actor)
	return !ok
}
