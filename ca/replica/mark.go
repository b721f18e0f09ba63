package replica

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/trust"
)

// High-water marks detect a rollback of the store. Each replica keeps one in a file, and agents carry an opaque one
// from server to server. The file is written before the document lists the replica, so a missing file is always an
// error. The mark has version 0 until the replica first serves.

// Mark is the highest document version seen.
type Mark struct {
	Version uint64
	Hash    string // of that version's stored form, in hex; empty with version 0
}

// markFile is the file format of a mark.
type markFile struct {
	Format      int    `json:"format"`
	TrustDomain string `json:"trustDomain"`
	Version     uint64 `json:"version"`
	Hash        string `json:"hash,omitempty"`
	MAC         []byte `json:"mac"`
}

const maxMarkFile = 64 << 10

// text returns the input of the file's MAC.
func (m *markFile) text() []byte {
	return fmt.Appendf(nil, "chancery mark file v1\n%s\n%d\n%s\n", m.TrustDomain, m.Version, m.Hash)
}

// ReadHighWaterMark reads a mark. It returns fs.ErrNotExist if there is none.
//
// A mark above version 0 is accepted even if it names another trust domain, because its hash identifies the CA. A start
// with a wrong trustDomain may have left such a mark.
func ReadHighWaterMark(path string, td trust.Domain, s *keys.Sealer) (Mark, error) {
	m, err := readMark(path, td, s)
	if err != nil {
		return Mark{}, err
	}
	return Mark{m.Version, m.Hash}, nil
}

func (m *markFile) otherDomain(path string, td trust.Domain) error {
	return fmt.Errorf("reading high-water mark %s: it belongs to trust domain %.80q, not %s", path, m.TrustDomain, td)
}

func readMark(path string, td trust.Domain, s *keys.Sealer) (m markFile, err error) {
	data, err := strictjson.Read(path, maxMarkFile)
	if err != nil {
		return m, fmt.Errorf("reading high-water mark: %w", err)
	}
	switch err := strictjson.Unmarshal(data, &m); {
	case err != nil:
		return m, fmt.Errorf("reading high-water mark %s: it is corrupt: %w", path, err)
	case m.Format != 1:
		return m, fmt.Errorf(
			"reading high-water mark %s: it has format %d; this binary supports 1: use a newer one", path, m.Format)
	case m.TrustDomain != td.String() && (m.Version == 0 || !s.CheckMAC(m.text(), m.MAC)):
		return m, m.otherDomain(path, td)
	case !s.CheckMAC(m.text(), m.MAC):
		return m, fmt.Errorf(
			"reading high-water mark %s: it was not written with this sealing key, or was modified", path)
	}
	return m, nil
}

// CheckUnseen returns an error if the mark shows that a document existed. An empty store has then lost it, and a new
// authority would have a root that no client trusts. The mark of an interrupted `authority init` passes. One that
// cannot be authenticated does not.
func CheckUnseen(path string, td trust.Domain, sealingKey string) error {
	if _, err := os.Lstat(path); err != nil { // any error other than a missing file recurs on writing
		return nil
	}
	s, err := keys.LoadSealer(sealingKey)
	var m Mark
	if err == nil {
		m, err = ReadHighWaterMark(path, td, s)
	}
	if err == nil && m.Version == 0 {
		return nil
	}
	seen := fmt.Sprintf("this server has seen version %d of an authority document, according to %s", m.Version, path)
	if err != nil {
		seen = fmt.Sprintf("this server has seen an authority document, because a high-water mark exists (%v)", err)
	}
	return fmt.Errorf(
		"%s, but the store has none: it was lost, or the config points to a different store. `chancery state "+
			"import EXPORT --as NAME --confirm TRUST-DOMAIN` restores an export; to create a new authority, with a "+
			"root that no client trusts yet, move %s away", seen, path)
}

// WriteHighWaterMark writes a mark atomically. A server and `state import` may do so at the same time.
func WriteHighWaterMark(path string, td trust.Domain, s *keys.Sealer, m Mark) error {
	f := markFile{Format: 1, TrustDomain: td.String(), Version: m.Version, Hash: m.Hash}
	f.MAC = s.MAC(f.text())
	data, err := json.Marshal(f)
	if err == nil {
		err = durable.ReplaceShared(path, append(data, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("writing high-water mark %s: %w", path, err)
	}
	return nil
}
