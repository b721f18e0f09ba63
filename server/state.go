package server

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/retention"
	"github.com/chancery-project/chancery/ca/store"
)

// adminTimeout bounds a call to a running server: an import may wait 10 s for agents.
const adminTimeout = 30 * time.Second

// EitherWay is Target.EitherWay for the server of these settings.
func (s *Settings) EitherWay(
	ctx context.Context, direct func() error, ask func(context.Context, chanceryv1.AdminClient) error,
) error {
	return Target{Settings: s}.EitherWay(ctx, direct, ask)
}

// Listed returns the public keys of the issuance logs that the authority document lists.
func (s *Settings) Listed(ctx context.Context) (keys []string, err error) {
	err = s.EitherWay(ctx, func() error {
		st, err := s.OpenState(ctx)
		if err != nil {
			return err
		}
		defer st.Store.Close()
		for _, l := range st.Document.Logs {
			keys = append(keys, l.Key)
		}
		return nil
	}, func(ctx context.Context, c chanceryv1.AdminClient) error {
		resp, err := c.GetStatus(ctx, &chanceryv1.GetStatusRequest{})
		for _, l := range resp.GetDocument().GetLogs() {
			keys = append(keys, l.GetKey())
		}
		return err
	})
	return keys, err
}

// Stored is an open store and its document.
type Stored struct {
	Store    store.Store
	Sealer   *keys.Sealer
	Data     []byte // as it is stored
	Document *document.Document
}

// OpenState opens the store, which the caller closes, and reads and authenticates the document.
func (s *Settings) OpenState(ctx context.Context) (*Stored, error) {
	sealer, err := keys.LoadSealer(s.State.SealingKey)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a missing state is reported before a missing key
		return nil, err
	}
	st, openErr := s.stateStore.Open(ctx, slog.New(slog.DiscardHandler))
	if openErr != nil {
		return nil, s.explainStore(openErr)
	}
	data, version, loadErr := st.Load(ctx)
	if loadErr != nil {
		err = s.explainStore(loadErr)
	}
	var doc *document.Document
	if err == nil {
		doc, err = document.Decode(data, version, sealer)
	}
	if err != nil {
		st.Close()
		return nil, err
	}
	s.InLine(doc)
	return &Stored{st, sealer, data, doc}, nil
}

// Direct opens the state and calls f with it and the audit log, while no server runs here.
func (s *Settings) Direct(ctx context.Context, f func(*Stored, *audit.Log) error) error {
	st, err := s.OpenState(ctx)
	if err != nil {
		return err
	}
	defer st.Store.Close()
	log, err := s.OpenAuditLog()
	if err != nil {
		return err
	}
	defer log.Close()
	return f(st, log)
}

// OpenAuditLog opens the audit log. For a new server it also turns on log retention.
func (s *Settings) OpenAuditLog() (*audit.Log, error) {
	if err := retention.MarkIfNew(s.AuditLog, s.stateStore.MarkFile()); err != nil {
		return nil, err
	}
	log, err := audit.Open(s.AuditLog)
	if err == nil {
		log.KeepHistory()
	}
	return log, s.explainAuditLog(err)
}
