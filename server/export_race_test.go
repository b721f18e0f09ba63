package server

import (
	"bytes"
	"log/slog"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
)

// In ca/replica, TestNoWriteOvertakesAConfirmation forces the worst order of the read and a write.
func TestExportDuringWritesReportsNoRollback(t *testing.T) {
	srv, stop := started(t, "")
	defer stop()
	var log bytes.Buffer
	e := exporter(srv.state)
	e.Logger = slog.New(slog.NewTextHandler(&log, nil))
	written := make(chan struct{})
	go func() {
		defer close(written)
		for range 20 {
			if err := srv.state.authority.Change(t.Context(), func(*document.Document) error { return nil }); err != nil {
				t.Error(err)
			}
		}
	}()
	defer func() { <-written }()
	for writing := true; writing; {
		select {
		case <-written:
			writing = false
		default:
		}
		before := srv.state.authority.Document().Version
		data, err := e.Export(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		export, _, err := document.OpenExport(data, srv.state.sealer)
		if err != nil || export.Source != document.ExportFromStore || log.Len() > 0 {
			t.Fatalf("%v; the server logged %q", err, &log)
		}
		if export.Version < before {
			t.Fatalf("exported version %d after version %d was written", export.Version, before)
		}
	}
}
