// Package exportfile reads state exports in the forms in which people store them, and compresses them.
package exportfile

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/pki"
)

// maxSize is that of the largest export. It leaves room for UTF-16 up to half of that.
const maxSize = document.MaxRowsExportSize

// Read reads at most the size of the largest export.
func Read(r io.Reader) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxSize+1))
	if len(data) > maxSize {
		return nil, fmt.Errorf("it is larger than %d bytes, the limit for an export", maxSize)
	}
	return data, err
}

// Open authenticates an export in UTF-8 or UTF-16, which may be compressed with gzip.
func Open(data []byte, s *keys.Sealer) (*document.Export, *document.Document, error) {
	if bytes.HasPrefix(data, []byte("\x1f\x8b")) {
		z, err := gzip.NewReader(bytes.NewReader(data))
		if err == nil {
			data, err = Read(z)
		}
		if err != nil {
			return nil, nil, fmt.Errorf("it is damaged: decompressing: %w", err)
		}
	}
	data = bytes.TrimSpace([]byte(pki.Text(data)))
	switch {
	case len(data) == 0:
		return nil, nil, errors.New("not a state export: it is empty")
	case bytes.HasPrefix(data, []byte("H4sI")): // the start of gzip data
		return nil, nil, errors.New("not a state export: it is in base64; decode it with `base64 -d`")
	}
	return document.OpenExport(data, s)
}

// Compress compresses an export with gzip.
func Compress(export []byte) ([]byte, error) {
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	_, err := z.Write(export)
	err = errors.Join(err, z.Close())
	return out.Bytes(), err
}
