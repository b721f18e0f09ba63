package adminapi

import (
	"bytes"
	"context"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// RootsFile keeps the roots file for new agents, and the pin file beside it, in step with the authority document.
type RootsFile struct {
	Path   string
	Bundle func() (*trust.Bundle, error) // of the document
	Pin    func() string                 // of the document; "" if there must be no pin file. May be nil
	Write  func() error                  // writes both files
	Logger *slog.Logger
	// Changed returns a channel that is closed at the document's next change. May be nil.
	Changed func() <-chan struct{}
}

// rootsPollInterval is the interval between retries, and the file's lag without Changed. Running
// agents get new roots over Sync.
const rootsPollInterval = time.Second

// Run maintains the file until ctx is canceled. A failed write is logged once and retried.
func (r RootsFile) Run(ctx context.Context) error {
	ticker := time.NewTicker(rootsPollInterval)
	defer ticker.Stop()
	var written []byte // nil: not known
	writtenPin := ""
	logged := false
	for {
		var changed <-chan struct{}
		if r.Changed != nil && !logged {
			changed = r.Changed()
		}
		b, err := r.Bundle()
		if pem := []byte(nil); err == nil {
			pin := r.pin()
			if pem = trust.EncodeCertificates(b.All()...); written == nil || !bytes.Equal(pem, written) ||
				pin != writtenPin {
				if err = r.update(pem, pin); err == nil {
					written = pem
					writtenPin = pin
				}
			}
		}
		health.ReportTask(ctx, "cannot update the roots file for agents", err)
		if err != nil && !logged {
			r.Logger.Warn("cannot update the roots file for agents", "file", r.Path, "reason", err.Error())
		}
		logged = err != nil
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-ticker.C:
		}
	}
}

func (r RootsFile) pin() string {
	if r.Pin == nil {
		return ""
	}
	return r.Pin()
}

// update writes the files unless they are current.
func (r RootsFile) update(pem []byte, pin string) error {
	havePin, unreadable := endorsement.ReadPin(r.Path)
	have, err := infile.Read(r.Path, len(pem))
	if err == nil && bytes.Equal(have, pem) && unreadable == nil && havePin == pin {
		return nil
	}
	if err := r.Write(); err != nil {
		return err
	}
	r.Logger.Info("roots file for agents updated", "file", r.Path)
	return nil
}
