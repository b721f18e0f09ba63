package issuelog_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/mod/sumdb/note"

	"github.com/chancery-project/chancery/ca/issuelog"
)

func FuzzReadCompressed(f *testing.F) {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	if err != nil {
		f.Fatal(err)
	}
	frame := encoder.EncodeAll(make([]byte, 1<<20), nil)
	f.Add(frame)
	f.Add(frame[:len(frame)-1])
	f.Add(bytes.Repeat(frame, issuelog.MaxBundle>>20+1))
	file := filepath.Join(f.TempDir(), "000")
	f.Fuzz(func(t *testing.T, data []byte) {
		if err := os.WriteFile(file+".zst", data, 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := issuelog.ReadCompressed(file)
		if (err == nil && len(got) > issuelog.MaxBundle) || (bytes.Equal(data, frame) && len(got) != 1<<20) {
			t.Errorf("got %d bytes, %v", len(got), err)
		}
	})
}

// A record of pruning excuses missing entries, so only a signed one may be read.
func FuzzReadPruned(f *testing.F) {
	private, public, err := note.GenerateKey(rand.Reader, "log")
	signer, signerErr := note.NewSigner(private)
	if err := errors.Join(err, signerErr); err != nil {
		f.Fatal(err)
	}
	for _, seed := range []string{
		`{"entries":2,"hashes":1,"kept":{"0":"2030-01-01T00:00:00Z"}}`, `{"kept":null}`, `{"entries":"1"}`,
	} {
		f.Add(seed)
	}
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, text string) {
		read := func(data []byte) (*issuelog.Pruned, error) {
			if err := os.WriteFile(filepath.Join(dir, "pruned"), data, 0o600); err != nil {
				t.Fatal(err)
			}
			return issuelog.ReadPruned(dir, public)
		}
		if _, err := read([]byte(text)); err == nil {
			t.Error("accepted a record without a signature")
		}
		signed, err := note.Sign(&note.Note{Text: "chancery pruned v1\n" + text + "\n"}, signer)
		if err != nil {
			return
		}
		if p, err := read(signed); err == nil && p.Lacks(p.Entries) {
			t.Errorf("%+v excuses a bundle after the pruned ones", p)
		}
	})
}
