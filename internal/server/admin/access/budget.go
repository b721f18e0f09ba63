package access

import (
	"context"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/text/human"
)

// Each viewer gets readsPerWindow audit records in a window, and one more that counts the rest. Admin records are kept
// forever, so a viewer could otherwise fill the disk.
const (
	readsPerWindow = 60
	readWindow     = time.Hour
)

// budget limits the audit records of each key within a window, which the key's first record opens.
type budget struct {
	most   int
	window time.Duration
	report func(key string, omitted int) // called when a window with omitted records closes

	mu       sync.Mutex // guards inWindow
	inWindow map[string]int
}

// allow counts a record and reports whether it should be written.
func (b *budget) allow(key string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.inWindow == nil {
		b.inWindow = map[string]int{}
	}
	if b.inWindow[key]++; b.inWindow[key] == 1 {
		time.AfterFunc(b.window, func() { b.closeWindow(key) })
	}
	return b.inWindow[key] <= b.most
}

func (b *budget) closeWindow(key string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if omitted := b.inWindow[key] - b.most; omitted > 0 {
		b.report(key, omitted)
	}
	delete(b.inWindow, key)
}

func newReadBudget(log *audit.Log) *budget {
	return &budget{most: readsPerWindow, window: readWindow, report: func(viewer string, omitted int) {
		_ = log.Note(audit.Record{Event: audit.Admin, Actor: viewer,
			Detail: human.Count(omitted, "more read") + " in the last " + human.Duration(readWindow)})
	}}
}

// budgetKey is the context key of the budget of a viewer's call.
type budgetKey struct{}

// overBudget counts a viewer's record, and reports whether it is one too many.
func overBudget(ctx context.Context, actor string) bool {
	b, viewer := ctx.Value(budgetKey{}).(*budget)
	return viewer && !b.allow(actor)
}
