package server

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/retention"
)

// adminTimeout bounds a call to a running server: an import may wait 10 s for agents.
const adminTimeout = 30 * time.Second

// EitherWay calls ask with a client if the server of these settings is running, and otherwise direct.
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
