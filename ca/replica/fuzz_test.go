package replica

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
)

// Any file content gives either the high-water mark that was written, or an error.
func FuzzMark(f *testing.F) {
	dir := f.TempDir()
	sealer := must(keys.CreateSealer(filepath.Join(dir, "key")))
	path := filepath.Join(dir, "state.mark")
	want := Mark{Version: 1<<32 + 7, Hash: "abcdef"}
	if err := WriteHighWaterMark(path, td, sealer, want); err != nil {
		f.Fatal(err)
	}
	good := must(os.ReadFile(path))
	f.Add(good)
	f.Add([]byte(`{"format":1,"trustDomain":"cluster.local","version":1,"mac":""}`))
	f.Add([]byte(`{"format":2}`))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, data []byte) {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		if m, err := ReadHighWaterMark(path, td, sealer); err == nil && m != want {
			t.Errorf("%q was read as %+v", data, m)
		}
	})
}

// FuzzCarriedMark checks that a high-water mark sent by an agent is accepted only with a valid MAC, and stops signing
// only if its tainted version is newer than the document.
func FuzzCarriedMark(f *testing.F) {
	sealer := must(keys.CreateSealer(filepath.Join(f.TempDir(), "key")))
	newHold := func() *Replica {
		h := newReplica(Config{Domain: td, Sealer: sealer, Logger: slog.New(slog.DiscardHandler)})
		doc := document.New()
		doc.Version = 5
		h.snapshot.Store(doc)
		h.fresh.Store(new(freshness))
		return h
	}
	made := map[[2]uint64][]byte{}
	for _, m := range [][2]uint64{{7, 0}, {9, 8}, {9, 4}, {3, 2}} {
		made[m] = sealer.MAC(newHold().AgentMarks.text(m[0], m[1]))
		f.Add(m[0], m[1], made[m])
	}
	f.Add(uint64(9), uint64(0), made[[2]uint64{9, 8}])
	f.Add(uint64(0), uint64(0), []byte{})
	f.Fuzz(func(t *testing.T, version, tainted uint64, mac []byte) {
		h := newHold()
		taken := h.AgentMarks.Check(version, tainted, mac) == nil
		if want := bytes.Equal(mac, made[[2]uint64{version, tainted}]) && len(mac) > 0; taken != want {
			t.Fatalf("version %d, tainted %d, %x: taken %v", version, tainted, mac, taken)
		}
		if stops := h.MaySign() != nil; stops != (taken && tainted > 5) {
			t.Errorf("version %d, tainted %d: it stops: %v", version, tainted, stops)
		}
	})
}
