package server

import (
	"errors"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
)

// TestD9ExportOfAnotherHistory checks that the export has the server's own document when the store holds a diverged
// history with a higher version, as after a rollback followed by further writes.
func TestD9ExportOfAnotherHistory(t *testing.T) {
	srv, stop := started(t, "")
	defer stop()
	old, version, err := srv.state.store.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	other, err := document.Decode(old, version, srv.state.sealer)
	if err != nil {
		t.Fatal(err)
	}
	if err := srv.state.authority.Change(t.Context(), func(*document.Document) error { return nil }); err != nil {
		t.Fatal(err)
	}
	for { // retry if the server's startup writes conflict
		known := srv.state.authority.Document().Version
		for other.Version <= known { // build the diverged history
			if other, err = other.Next(old); err == nil {
				other.By = "elsewhere" // else both histories could be the same
				old, err = other.Encode(srv.state.sealer)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if err = srv.state.store.Replace(t.Context(), known, other.Version, old); err == nil {
			break
		} else if !errors.Is(err, store.ErrConflict) {
			t.Fatal(err)
		}
	}
	out, err := exporter(srv.state).Export(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	e, _, err := document.OpenExport(out, srv.state.sealer)
	if err != nil {
		t.Fatal(err)
	}
	if e.Version != srv.state.authority.Document().Version || e.Source != document.ExportFromServer {
		t.Errorf("exported version %d from the %s; this server knows version %d", e.Version, e.Source, srv.state.authority.Document().Version)
	}
}
