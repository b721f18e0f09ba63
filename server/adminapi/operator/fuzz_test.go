package operator

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// A log has the same lines read backward and compressed, and a damaged compressed file cannot yield a longer line.
func FuzzLines(f *testing.F) {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(512<<10))
	if err != nil {
		f.Fatal(err)
	}
	f.Add([]byte("a\n\nb"))
	f.Add(encoder.EncodeAll([]byte("a\nb\n"), nil))
	file := filepath.Join(f.TempDir(), "audit.log")
	f.Fuzz(func(t *testing.T, data []byte) {
		var forward, backward []string
		add := func(to *[]string, line []byte) {
			if len(line) > 4<<20 {
				t.Fatalf("got a line of %d bytes", len(line))
			}
			if line = bytes.TrimRight(line, "\r"); len(line) > 0 {
				*to = append(*to, string(line))
			}
		}
		must(t, os.WriteFile(file, data, 0o600))
		_ = compressedLines(file, func(line []byte, _ int64) error { add(new([]string), line); return nil })
		must(t, linesBackward(file, func(line []byte, _ int64) (bool, error) { add(&backward, line); return true, nil }))
		must(t, os.WriteFile(file, encoder.EncodeAll(data, nil), 0o600))
		must(t, compressedLines(file, func(line []byte, _ int64) error { add(&forward, line); return nil }))
		if slices.Reverse(backward); !slices.Equal(forward, backward) {
			t.Errorf("compressed: %q; backward: %q", forward, backward)
		}
	})
}
