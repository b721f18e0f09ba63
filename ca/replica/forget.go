package replica

import (
	"context"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/notice"
)

// Forget writes the actor to the audit log and declares another replica dead, so that no one waits for it. Its
// certificates stay valid, and its entry is removed once they have expired. If it returns earlier with its log, it is
// revived.
func (h *Replica) Forget(ctx context.Context, actor, name string) error {
	if name == h.config.Name {
		return fmt.Errorf("replica %s is this server, which is running", name)
	}
	if err := auditForget(ctx, h.config.Log, actor, name); err != nil {
		return err
	}
	return h.Change(ctx, func(next *document.Document) error { return forget(next, name) })
}

// Forget writes the actor to the audit log and declares a replica dead, without a running server. It can forget any
// replica.
func Forget(ctx context.Context, st store.Store, s *keys.Sealer, log *audit.Log, actor, name string) error {
	if err := auditForget(ctx, log, actor, name); err != nil {
		return err
	}
	c := Config{Store: st, Sealer: s, Log: log}
	return c.change(notice.With(ctx, actor, nil), func(next *document.Document) error { return forget(next, name) })
}

func auditForget(ctx context.Context, log *audit.Log, actor, name string) error {
	return log.Announce(ctx, audit.Record{Actor: actor, Detail: fmt.Sprintf("replica forget %.80q", name)})
}

func forget(next *document.Document, name string) error {
	fresh, err := next.Forget(name, time.Now())
	if err == nil && !fresh {
		err = ErrUnchanged
	}
	return err
}

// DropDead removes dead replicas and their status records once their certificates have expired. Only the leader calls
// it.
func (h *Replica) DropDead(ctx context.Context, now time.Time) {
	doc := h.Document()
	// A trial on a copy avoids a write if there is nothing to remove.
	if probe := (&document.Document{Logs: doc.Logs}); len(probe.DropDead(now)) == 0 &&
		len(probe.Logs) == len(doc.Logs) {
		return
	}
	var gone []string
	err := h.ChangeAsLeader(ctx, func(next *document.Document) error {
		gone = next.DropDead(now)
		return nil
	})
	for _, name := range gone {
		if err == nil {
			err = h.config.Store.DeleteStatusRecord(ctx, name)
		}
	}
	if err != nil {
		h.config.Logger.Warn("failed to remove forgotten replicas", "reason", err.Error())
	}
}
