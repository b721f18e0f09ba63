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
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/trust"
)

// This file owns exports of the authority document: what a file of `chancery state export` holds, and holding it to the
// sealing key and the trust domain that it is to be restored for (decision D9).
//
// An export is no more secret than the store: private keys in it are sealed. It refuses one that was made with another sealing
// key, was changed, or is of a newer format; and it holds neither the sealing key nor what lies in key stores, files and logs,
// all of which it names.

// ExportFormat is that of exports; a binary refuses a higher one.
const ExportFormat = 1

// MaxExportSize bounds an export, in bytes: a document in base64, and some.
const MaxExportSize = store.MaxDocument/3*4 + 1<<20

// Export is what a file holds.
type Export struct {
	Kind         string       `json:"kind"` // kind
	Format       int          `json:"format"`
	TrustDomains []string     `json:"trustDomains"`
	Version      uint64       `json:"version"` // of the document
	Time         time.Time    `json:"time"`
	Replica      string       `json:"replica"` // who made it
	Source       ExportSource `json:"source"`
	SealingKey   string       `json:"sealingKey"` // its ID; see keyID
	KeyRefs      []string     `json:"keyRefs,omitempty"`
	NotIncluded  []string     `json:"notIncluded"` // for people
	Document     []byte       `json:"document"`    // as a store holds it: authenticated, its keys sealed
}

// ExportSource says where an export was taken from.
type ExportSource string

// The sources.
const (
	ExportFromStore  ExportSource = "store"
	ExportFromServer ExportSource = "server" // its memory: the store did not answer, or has an older one
)

const exportKind = "chancery state export"

// notIncluded is what a CA needs besides, for whoever finds the file.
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

// bound is what is authenticated: no document, note or mark begins like this.
func exportMACInput(raw []byte) []byte { return append([]byte(exportKind+"\x00"), raw...) }

// keyID tells sealing keys apart, and says nothing of them.
func sealingKeyID(s *keys.Sealer) string {
	return hex.EncodeToString(s.MAC([]byte("chancery sealing key ID"))[:8])
}

// MakeExport makes an export of a document in its stored form.
func MakeExport(data []byte, version uint64, s *keys.Sealer, replica string, source ExportSource, now time.Time) ([]byte, *Export, error) {
	doc, err := Decode(data, version, s)
	if err != nil {
		return nil, nil, err
	}
	e := &Export{
		Kind: exportKind, Format: ExportFormat, TrustDomains: slices.Sorted(maps.Keys(doc.Domains)), Version: version, Time: now.UTC().Truncate(time.Second), Replica: replica,
		Source: source, SealingKey: sealingKeyID(s), KeyRefs: slices.Sorted(maps.Keys(doc.KeyRefs())), NotIncluded: notIncluded, Document: data,
	}
	raw, err := json.Marshal(e)
	if err != nil {
		return nil, nil, fmt.Errorf("encoding the export: %w", err)
	}
	out, err := json.MarshalIndent(exportFile{raw, s.MAC(exportMACInput(raw))}, "", "  ")
	if err != nil {
		return nil, nil, fmt.Errorf("encoding the export: %w", err)
	}
	return append(out, '\n'), e, nil
}

// OpenExport reads and authenticates an export, and the document in it.
func OpenExport(data []byte, s *keys.Sealer) (*Export, *Document, error) {
	if len(data) > MaxExportSize {
		return nil, nil, fmt.Errorf("it is larger than %d bytes, the limit for an export", MaxExportSize)
	}
	var f exportFile
	if err := strictjson.Unmarshal(data, &f); err != nil {
		return nil, nil, fmt.Errorf("not a state export: %w", err)
	}
	var compact bytes.Buffer // what was authenticated has no space, which the file has for people
	if err := json.Compact(&compact, f.Export); err != nil {
		return nil, nil, fmt.Errorf("not a state export: %w", err)
	}
	raw := compact.Bytes()
	var head struct {
		Kind       string
		Format     int
		SealingKey string
	}
	if err := json.Unmarshal(raw, &head); err != nil || head.Kind != exportKind {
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
	if head.Format > ExportFormat {
		return nil, nil, fmt.Errorf("it has format %d; this binary supports up to %d: use a newer one",
			head.Format, ExportFormat)
	}
	e := new(Export)
	if err := strictjson.Unmarshal(raw, e); err != nil {
		return nil, nil, fmt.Errorf("decoding the export: %w", err)
	}
	doc, err := Decode(e.Document, e.Version, s)
	if err != nil {
		return nil, nil, fmt.Errorf("the exported document: %w", err)
	}
	return e, doc, nil
}

// CheckDomain refuses an export, and the document in it, that are not of the trust domain, by whichever of an authority's names.
func (e *Export) CheckDomain(d *Document, td trust.Domain) error {
	if _, ok := d.Line(td); ok {
		return nil
	}
	return fmt.Errorf("it belongs to trust domain %s, but the config is for %s", strings.Join(e.TrustDomains, ", "), td)
}
