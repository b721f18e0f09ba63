package backup

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/infile"
)

// This file reads state exports in the forms in which people store them, and compresses them.

// maxSize limits the input, in bytes. An export of up to half that size also fits if a shell has converted it to
// UTF-16.
const maxSize = document.MaxAnyExportSize

// ReadExport reads at most the size of the largest export.
func ReadExport(r io.Reader) ([]byte, error) {
	data, err := infile.ReadAll("the export", r, maxSize)
	if _, ok := errors.AsType[*infile.TooLargeError](err); ok {
		return nil, errTooLarge
	}
	return data, err
}

var errTooLarge = fmt.Errorf("it is larger than %d bytes, the limit for an export", maxSize)

// decompress unpacks gzip data. It measures the result in a first pass, so that it allocates no more than is needed,
// and nothing for a result that is too large.
func decompress(packed []byte) ([]byte, error) {
	z, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return nil, err
	}
	size, err := io.Copy(io.Discard, io.LimitReader(z, maxSize+1))
	if size > maxSize {
		return nil, errTooLarge
	}
	if err == nil {
		err = z.Reset(bytes.NewReader(packed))
	}
	if err != nil {
		return nil, err
	}
	data := make([]byte, size)
	_, err = io.ReadFull(z, data)
	return data, err
}

// decode returns the JSON of an export, which may be compressed with gzip.
func decode(data []byte) ([]byte, error) {
	if bytes.HasPrefix(data, []byte("\x1f\x8b")) {
		var err error
		if data, err = decompress(data); err != nil {
			return nil, fmt.Errorf("it is damaged: decompressing: %w", err)
		}
	}
	data, err := infile.UTF8(data)
	data = bytes.TrimSpace(data)
	switch {
	case err != nil:
		return nil, fmt.Errorf("not a state export: %w", err)
	case len(data) == 0:
		return nil, errors.New("not a state export: it is empty")
	case bytes.HasPrefix(data, []byte("H4sI")): // the start of gzip data in base64
		return nil, errors.New("not a state export: it is in base64; decode it with `base64 -d`")
	}
	return data, nil
}

// OpenExport decodes and authenticates an export.
func OpenExport(data []byte, s *keys.Sealer) (*document.Export, *document.Document, error) {
	data, err := decode(data)
	if err != nil {
		return nil, nil, err
	}
	return document.OpenExport(data, s)
}

// UnverifiedDocument returns the document of an export without authenticating it, so it needs no sealing key. Anyone
// may have written the result: it can be a reason to refuse, but must never be trusted.
func UnverifiedDocument(data []byte) (*document.Document, error) {
	data, err := decode(data)
	if err != nil {
		return nil, err
	}
	var file struct{ Export document.Export }
	if err := json.Unmarshal(data, &file); err != nil {
		return nil, err
	}
	var stored struct{ Document document.Document }
	if err := json.Unmarshal(file.Export.Document, &stored); err != nil {
		return nil, err
	}
	return &stored.Document, nil
}

// Compress compresses an export with gzip.
func Compress(export []byte) ([]byte, error) {
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	_, err := z.Write(export)
	err = errors.Join(err, z.Close())
	return out.Bytes(), err
}
