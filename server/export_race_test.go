package server

import (
	"bytes"
	"context"
	"log/slog"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
)

// overtakenStore runs a function between reading a document and returning it.
type overtakenStore struct {
	store.Store
	after func()
}

func (s overtakenStore) Load(ctx context.Context) ([]byte, uint64, error) {
	defer s.after()
	return s.Store.Load(ctx)
}

func TestExportDuringWritesReportsNoRollback(t *testing.T) {
	srv, stop := started(t, "")
	defer stop()
	var log bytes.Buffer
	e := srv.exporter()
	e.Logger = slog.New(slog.NewTextHandler(&log, nil))
	e.Store = overtakenStore{e.Store, func() {
		for range 2 {
			if err := srv.authority.Change(t.Context(), func(*document.Document) error { return nil }); err != nil {
				t.Error(err)
			}
		}
	}}
	data, err := e.Export(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	export, _, err := document.OpenExport(data, srv.sealer)
	if err != nil || export.Source != document.ExportFromStore || log.Len() > 0 {
		t.Errorf("%v; the server logged %q", err, &log)
	}
}
