package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/store"
)

var discard = slog.New(slog.DiscardHandler)

// keySet is a cluster's JWKS, for jwks.json.
const keySet = `{"keys": [{"kty": "EC", "crv": "P-256", "use": "sig", "kid": "a", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}`

// TestInitCompletesAfterCrash checks that Init completes the work of an earlier run that crashed before writing the
// document or roots.pem.
func TestInitCompletesAfterCrash(t *testing.T) {
	dir := t.TempDir()
	s, err := parseConfig([]byte(strings.Replace(minimal, "state/state.db", "state.db", 1)), filepath.Join(dir, "server.yaml"), nil)
	if err != nil {
		t.Fatal(err)
	}
	st, err := store.CreateSQLite(t.Context(), s.State.SQLite) // an empty store, as after a crash before the document was written
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	if err := Init(t.Context(), s, &out); !errors.Is(err, store.ErrLocked) || !strings.Contains(err.Error(), "stop it") {
		t.Errorf("with the state in use: %v", err)
	}
	st.Close()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Init(canceled, s, &out); err == nil {
		t.Error("an interrupted init says that it is done")
	}
	if err := Init(t.Context(), s, &out); err != nil {
		t.Fatal(err)
	}
	roots, err := os.ReadFile(s.Storage.RootsFile())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(s.Storage.RootsFile()); err != nil { // as after a crash before roots.pem was written
		t.Fatal(err)
	}
	if err := Init(t.Context(), s, &out); !errors.Is(err, store.ErrConflict) || !strings.Contains(err.Error(), "has been written") {
		t.Errorf("without roots.pem: %v", err)
	}
	if again, err := os.ReadFile(s.Storage.RootsFile()); err != nil || !bytes.Equal(again, roots) {
		t.Errorf("roots.pem is not what it was: %v", err)
	}
	if err := Init(t.Context(), s, &out); !errors.Is(err, store.ErrConflict) || strings.Contains(err.Error(), "has been written") {
		t.Errorf("a second time: %v", err)
	}
}

// TestD9InitWhereADocumentWasSeen checks that, after a store has lost its document, neither the server nor `authority
// init` creates or suggests a new root. Both point to `state import`, and leave the high-water mark and the roots file
// unchanged.
func TestD9InitWhereADocumentWasSeen(t *testing.T) {
	for name, more := range map[string]func(t *testing.T, s *Settings){
		"store lost":                 func(*testing.T, *Settings) {},
		"store and sealing key lost": func(t *testing.T, s *Settings) { os.Remove(s.State.SealingKey) },
		"mark damaged":               func(t *testing.T, s *Settings) { os.WriteFile(s.Storage.store.MarkFile(), []byte("{}"), 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			s := configIn(t, t.TempDir(), "issuanceLog: log\n")
			if err := Init(t.Context(), s, t.Output()); err != nil {
				t.Fatal(err)
			}
			if err := openAndClose(t, s); err != nil { // records the high-water mark
				t.Fatal(err)
			}
			roots, err := os.ReadFile(s.Storage.RootsFile())
			if err != nil {
				t.Fatal(err)
			}
			for _, file := range []string{"", "-wal", "-shm", ".lock"} {
				os.Remove(s.State.SQLite + file)
			}
			more(t, s)
			mark, err := os.ReadFile(s.Storage.store.MarkFile())
			if err != nil {
				t.Fatal(err)
			}
			for what, err := range map[string]error{"a server": openAndClose(t, s), "authority init": Init(t.Context(), s, t.Output())} {
				if err == nil || !strings.Contains(err.Error(), "this server has seen") || !strings.Contains(err.Error(), "chancery state import") || strings.Contains(err.Error(), "authority init") {
					t.Errorf("%s: %v", what, err)
				}
			}
			if now, err := os.ReadFile(s.Storage.store.MarkFile()); err != nil || !bytes.Equal(now, mark) {
				t.Errorf("the mark is %s, %v", now, err)
			}
			if now, err := os.ReadFile(s.Storage.RootsFile()); err != nil || !bytes.Equal(now, roots) {
				t.Error("there are other roots")
			}
			if _, err := os.Stat(s.State.SealingKey); name == "store and sealing key lost" && err == nil {
				t.Error("a sealing key was made")
			}
			if err := os.Rename(s.Storage.store.MarkFile(), s.Storage.store.MarkFile()+".old"); err != nil { // the operator deliberately starts over
				t.Fatal(err)
			}
			if err := Init(t.Context(), s, t.Output()); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestAnotherSealingKey checks that Init and Open fail with an error that names the key file if the sealing key is
// wrong, and that Init does so if it is missing.
func TestAnotherSealingKey(t *testing.T) {
	dir := t.TempDir()
	s, err := parseConfig([]byte(strings.Replace(minimal, "state/state.db", "state.db", 1)), filepath.Join(dir, "server.yaml"), nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := Init(t.Context(), s, io.Discard); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(s.Storage.RootsFile()); err != nil { // as on a new server
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "jwks.json"), []byte(keySet), 0o600); err != nil {
		t.Fatal(err)
	}
	key := s.State.SealingKey
	if err := os.Rename(key, key+".moved"); err != nil {
		t.Fatal(err)
	}
	if err := Init(t.Context(), s, io.Discard); !errors.Is(err, store.ErrConflict) || !strings.Contains(err.Error(), "this config cannot use them: reading sealing key: open "+key) {
		t.Errorf("init without a key: %v", err)
	}
	if err := os.WriteFile(key, []byte("AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	wrongKey := "was not written with the sealing key " + key
	if err := Init(t.Context(), s, io.Discard); !errors.Is(err, store.ErrConflict) || !strings.Contains(err.Error(), wrongKey) || strings.Contains(err.Error(), "starts with them") {
		t.Errorf("init: %v", err)
	}
	if _, err := Open(t.Context(), s, discard); err == nil || !strings.Contains(err.Error(), wrongKey) {
		t.Errorf("server: %v", err)
	}
}

func TestInitNamesAMissingDirectory(t *testing.T) {
	dir := t.TempDir()
	config := "trustDomain: td\nstate: {sqlite: a/state.db, sealingKey: b/state.key}\nauditLog: c/audit.jsonl\n"
	s := must(parseConfig([]byte(config), filepath.Join(dir, "server.yaml"), nil))
	for _, c := range []struct{ key, sub string }{{"state.sqlite", "a"}, {"state.sealingKey", "b"}, {"auditLog", "c"}} {
		missing := filepath.Join(dir, c.sub)
		want := c.key + ": the directory " + missing + " does not exist; create it"
		if err := Init(t.Context(), s, io.Discard); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if err := os.Mkdir(missing, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := Init(t.Context(), s, io.Discard); err != nil {
		t.Errorf("after following the advice: %v", err)
	}
}
