package document

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
)

// exportedRow is one line of Export.Entries.
type exportedRow struct {
	Key   string          `json:"key"`
	Value json.RawMessage `json:"value"`
}

// MakeExportWithRows creates an export from a document and all its entries, which the caller has authenticated.
func MakeExportWithRows(
	d *Document, rows []store.Row, s *keys.Sealer, replica string, source ExportSource, now time.Time,
) ([]byte, *Export, error) {
	var entries []byte
	var err error
	if len(rows) > 0 {
		if entries, err = packEntries(rows); err != nil {
			return nil, nil, fmt.Errorf("encoding the export: %w", err)
		}
	}
	if d, err = d.WithInline(nil); err != nil {
		return nil, nil, err
	}
	data, err := d.Encode(s)
	if err != nil {
		return nil, nil, err
	}
	return makeExport(data, d.Version, entries, s, replica, source, now)
}

func packEntries(rows []store.Row) ([]byte, error) {
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	lines := json.NewEncoder(z)
	for _, r := range rows {
		if err := lines.Encode(exportedRow{r.Key, r.Value}); err != nil {
			return nil, err
		}
	}
	err := z.Close()
	return out.Bytes(), err
}

// unpackEntries adds the entries of an authenticated export to its document.
func (d *Document) unpackEntries(entries []byte) error {
	z, err := gzip.NewReader(bytes.NewReader(entries))
	if err != nil {
		return err
	}
	for lines := json.NewDecoder(z); ; {
		var r exportedRow
		if err := lines.Decode(&r); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := d.SetInline(store.Row{Key: r.Key, Value: r.Value}); err != nil {
			return err
		}
	}
}
