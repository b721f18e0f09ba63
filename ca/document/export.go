package document

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/trust"
)

// An export, as written by `chancery state export`, is no more secret than the store: its private keys are sealed. It
// is authenticated with the sealing key. It does not contain the sealing key, key store contents, files or logs, and
// lists them as missing.

// The formats of an export.
const (
	inlineExportFormat = 1 // the document has all entries
	rowsExportFormat   = 2 // Export.Entries has them
)

// MaxAnyExportSize limits an export of any format, in bytes.
const MaxAnyExportSize = 64 << 20

// Export is the content of an export file.
type Export struct {
	Kind         string       `json:"kind"` // always exportKind
	Format       int          `json:"format"`
	TrustDomains []string     `json:"trustDomains"`
	Version      uint64       `json:"version"` // of the document
	Time         time.Time    `json:"time"`
	Replica      string       `json:"replica"` // that created it
	Source       ExportSource `json:"source"`
	SealingKey   string       `json:"sealingKey"` // its ID; see sealingKeyID
	KeyRefs      []string     `json:"keyRefs,omitempty"`
	NotIncluded  []string     `json:"notIncluded"` // for human readers
	Document     []byte       `json:"document"`    // in stored form: authenticated, with sealed keys
	// Entries holds the entries that are not in the document, as JSON lines in gzip.
	Entries []byte `json:"entries,omitempty"`
}

// ExportSource says where an export was taken from.
type ExportSource string

// The sources.
const (
	ExportFromStore  ExportSource = "store"
	ExportFromServer ExportSource = "server" // from memory: the store did not respond, or has an older version
)

const exportKind = "chancery state export"

// notIncluded tells the reader of an export what else a CA needs. The text is stored in each export.
var notIncluded = []string{
	"the sealing key, without which nothing here can be used: keep a copy elsewhere, never beside exports",
	"private keys in key stores: those listed as keyRefs",
	"plugged-in issuer files, the config, and what it names: key sets, kubeconfigs, passwords, tokens",
	"audit logs and issuance logs of the replicas",
	"changes after this time, revocations among them: the audit logs have them",
}

type exportFile struct {
	Export json.RawMessage `json:"export"`
	MAC    []byte          `json:"mac"`
}

// exportMACInput returns the authenticated bytes. The prefix separates them from documents, status records and marks.
func exportMACInput(raw []byte) []byte { return append([]byte(exportKind+"\x00"), raw...) }

// sealingKeyID identifies a sealing key without revealing it.
func sealingKeyID(s *keys.Sealer) string {
	return hex.EncodeToString(s.MAC([]byte("chancery sealing key ID"))[:8])
}

// MakeExport creates an export from a document in stored form. For one with Rows, see MakeExportWithRows.
func MakeExport(
	data []byte, version uint64, s *keys.Sealer, replica string, source ExportSource, now time.Time,
) ([]byte, *Export, error) {
	return makeExport(data, version, nil, s, replica, source, now)
}

func makeExport(
	data []byte, version uint64, entries []byte, s *keys.Sealer, replica string, source ExportSource, now time.Time,
) ([]byte, *Export, error) {
	doc, err := Decode(data, version, s)
	if err != nil {
		return nil, nil, err
	}
	if doc.Rows != nil {
		return nil, nil, errors.New("the export would lack the machines and registrations in the store's rows")
	}
	e := &Export{
		Kind: exportKind, Format: inlineExportFormat, TrustDomains: slices.Sorted(maps.Keys(doc.Domains)),
		Version: version, Time: now.UTC().Truncate(time.Second), Replica: replica,
		Source: source, SealingKey: sealingKeyID(s), KeyRefs: slices.Sorted(maps.Keys(doc.KeyRefs())),
		NotIncluded: notIncluded, Document: data, Entries: entries,
	}
	if entries != nil {
		e.Format = rowsExportFormat
	}
	raw, err := json.Marshal(e)
	if err != nil {
		return nil, nil, fmt.Errorf("encoding the export: %w", err)
	}
	out, err := json.MarshalIndent(exportFile{raw, s.MAC(exportMACInput(raw))}, "", "  ")
	if err != nil {
		return nil, nil, fmt.Errorf("encoding the export: %w", err)
	}
	if len(out) >= MaxAnyExportSize {
		return nil, nil, fmt.Errorf("the export would have %d bytes; the limit is %d", len(out), MaxAnyExportSize)
	}
	return append(out, '\n'), e, nil
}

// OpenExport reads and authenticates an export, and the document in it, which has all entries inline.
func OpenExport(data []byte, s *keys.Sealer) (*Export, *Document, error) {
	if len(data) > MaxAnyExportSize {
		return nil, nil, fmt.Errorf("it is larger than %d bytes, the limit for an export", MaxAnyExportSize)
	}
	var f exportFile
	if err := strictjson.Unmarshal(data, &f); err != nil {
		return nil, nil, fmt.Errorf("not a state export: %w", err)
	}
	var compact bytes.Buffer // the MAC covers compact JSON, but the file is indented
	if err := json.Compact(&compact, f.Export); err != nil {
		return nil, nil, fmt.Errorf("not a state export: %w", err)
	}
	raw := compact.Bytes()
	var head struct {
		Kind       string
		Format     int
		SealingKey string
	}
	if err := json.Unmarshal(raw, &head); head.Kind == exportKind && err != nil {
		return nil, nil, fmt.Errorf("it was modified: %w", err)
	} else if head.Kind != exportKind {
		return nil, nil, fmt.Errorf("not a state export: its kind is %.60q, not %q", head.Kind, exportKind)
	}
	if !s.CheckMAC(exportMACInput(raw), f.MAC) {
		if id := sealingKeyID(s); head.SealingKey != id {
			return nil, nil, fmt.Errorf(
				"it was created with sealing key ID %.16q, but the key in use has ID %s: set state.sealingKey to the "+
					"right key", head.SealingKey, id)
		}
		return nil, nil, errors.New("it was modified or truncated")
	}
	if head.Format > rowsExportFormat {
		return nil, nil, fmt.Errorf("it has format %d; this binary supports up to %d: use a newer one",
			head.Format, rowsExportFormat)
	}
	e := new(Export)
	if err := strictjson.Unmarshal(raw, e); err != nil {
		return nil, nil, fmt.Errorf("decoding the export: %w", err)
	}
	doc, err := Decode(e.Document, e.Version, s)
	if err == nil && e.Entries != nil {
		err = doc.unpackEntries(e.Entries)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("the exported document: %w", err)
	}
	return e, doc, nil
}

// CheckDomain returns an error unless td belongs to a lineage of the exported document.
func (e *Export) CheckDomain(d *Document, td trust.Domain) error {
	if _, ok := d.LineageKey(td); ok {
		return nil
	}
	return fmt.Errorf("it belongs to trust domain %s, but the config is for %s", strings.Join(e.TrustDomains, ", "), td)
}
