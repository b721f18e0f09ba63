package controller

import (
	"context"
	"errors"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/notify"
)

// errConcurrentChange means that the document changed after the step was audited.
var errConcurrentChange = errors.New("the authority document changed concurrently")

// auditedWriter changes the document. It writes each change to the audit log first.
type auditedWriter struct {
	config *Config

	wake chan struct{} // tells Manager.Run of a stored change
}

func (w *auditedWriter) audit(ctx context.Context, actor, detail string) error {
	return w.config.Log.Announce(ctx, audit.Record{Actor: actor, Detail: detail})
}

// store audits an admin's change, and then stores it.
func (w *auditedWriter) store(ctx context.Context, actor, detail string, do func(*document.Document) error) error {
	if err := w.audit(ctx, actor, detail); err != nil {
		return err
	}
	if err := w.config.Authority.Change(ctx, do); err != nil {
		return err
	}
	notify.Wake(w.wake)
	return nil
}

// keepingKeys extends a change, so that it also stores the plugged-in keys that the rotation needs afterwards.
func (w *auditedWriter) keepingKeys(f func(*document.Document) error) func(*document.Document) error {
	return func(next *document.Document) error {
		if err := f(next); err != nil {
			return err
		}
		return w.config.Authority.KeptKeys.Seal(next)
	}
}
