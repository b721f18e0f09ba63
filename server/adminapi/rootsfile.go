package adminapi

import (
	"bytes"
	"context"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// RootsFile keeps the roots file for new agents, and the pin file beside it, in step with the authority document.
type RootsFile struct {
	Path   string
	Bundle func() (*trust.Bundle, error) // returns the document's roots
	Pin    func() string                 // returns the document's CA pin, or "" if there must be no pin file; may be nil
	Write  func() error                  // writes both files
	Logger *slog.Logger
	// Changed returns a channel that is closed at the document's next change. May be nil.
	Changed func() <-chan struct{}
}

// rootsPollInterval is the interval between retries. If Changed is nil, it is also how far the file may lag behind the
// document. That is enough, because running agents get new roots over Sync.
const rootsPollInterval = time.Second

// Run maintains the file until ctx is canceled. A failed write is logged once and retried.
func (r RootsFile) Run(ctx context.Context) error {
	var written []byte // nil: not known
	writtenPin := ""
	return task.Loop{
		Every: rootsPollInterval, Changed: task.Signals{r.Changed},
		Retry: backoff.Backoff{Initial: rootsPollInterval, Max: rootsPollInterval}, StrictRetry: true,
		Failure: &task.Failure{
			Logger: r.Logger.With("file", r.Path), Message: "cannot update the roots file for agents", Report: true,
		},
	}.Run(ctx, func(context.Context) error {
		b, err := r.Bundle()
		if err != nil {
			return err
		}
		pin := r.pin()
		pem := trust.EncodeCertificates(b.All()...)
		if written != nil && bytes.Equal(pem, written) && pin == writtenPin {
			return nil
		}
		if err := r.update(pem, pin); err != nil {
			return err
		}
		written = pem
		writtenPin = pin
		return nil
	})
}

func (r RootsFile) pin() string {
	if r.Pin == nil {
		return ""
	}
	return r.Pin()
}

// update writes the files unless they are current.
func (r RootsFile) update(pem []byte, pin string) error {
	havePin, pinErr := endorsement.ReadPin(r.Path)
	have, err := infile.Read(r.Path, len(pem))
	if err == nil && bytes.Equal(have, pem) && pinErr == nil && havePin == pin {
		return nil
	}
	if err := r.Write(); err != nil {
		return err
	}
	r.Logger.Info("roots file for agents updated", "file", r.Path)
	return nil
}
