package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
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

// checkMark returns an error if the document loaded at startup is older than the mark, or from another history.
// Otherwise it sets marked and first.
func (h *Replica) checkMark(d *document.Document, data []byte) error {
	c := h.config
	if c.MarkFile == "" {
		return nil
	}
	m, err := readMark(c.MarkFile, c.Domain, c.Sealer)
	misnamed := err == nil && m.TrustDomain != c.Domain.String()
	// A mark with another trust domain's name is accepted only if the document is, or may descend from, the marked
	// version.
	hasMarked := func() bool {
		return d.Follows(m.Version, m.Hash) || (d.Version == m.Version && document.Hash(data) == m.Hash)
	}
	if misnamed && !hasMarked() {
		err = m.otherDomain(c.MarkFile, c.Domain)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return h.mayLackMark(d)
	case errors.Is(err, fs.ErrPermission): // the mark is intact, so it must not be removed
		return fmt.Errorf("%w; give the file to the server's user", err)
	case err != nil:
		return fmt.Errorf(
			"%w; it records the newest authority document that this replica has seen. Restore it; if it is lost, "+
				"remove the file and run `chancery replica forget %s` so that this replica registers again",
			err, c.Name)
	}
	const format = "the store has %s, but this replica has seen version %d, according to %s"
	switch {
	case d.Version < m.Version:
		return rolledBack(format, fmt.Sprintf("version %d", d.Version), m.Version, c.MarkFile)
	case d.Version == m.Version && document.Hash(data) != m.Hash:
		return rolledBack(format, fmt.Sprintf("a different version %d", d.Version), m.Version, c.MarkFile)
	case m.Version > 0 && d.Version > m.Version && !d.Follows(m.Version, m.Hash):
		return rolledBack(format, fmt.Sprintf("a version %d from a different history", d.Version), m.Version, c.MarkFile)
	}
	if !misnamed { // otherwise putMark corrects the name
		h.marked = m.Version
		h.first = m.Version == 0
	}
	return nil
}

// mayLackMark returns an error unless a missing mark file is harmless. It is for a replica that is new or was
// forgotten, and for the unnamed entry of a document that no server has registered in. Any other listed replica has
// written a mark.
func (h *Replica) mayLackMark(d *document.Document) error {
	c := h.config
	own := d.Own(c.Name, c.Issuance.Key)
	switch {
	case own == nil:
		h.first = true
		return nil
	case own.DeclaredDead != nil:
		return nil
	case own.Replica == "":
		c.Logger.Info("creating the high-water mark; older versions of the authority document are rejected from now on",
			"mark", c.MarkFile, "version", d.Version)
		return nil
	}
	return fmt.Errorf(
		"the high-water mark %s is missing for this replica, %s: a rollback of the authority document would "+
			"go undetected. Restore it; if it is lost, run `chancery replica forget %s` so that this replica "+
			"registers again", c.MarkFile, own.Replica, own.Replica)
}

// putMark writes the mark for the current document. Caller holds the lock or has exclusive access.
func (h *Replica) putMark() error {
	d := h.snapshot.Load()
	if h.config.MarkFile == "" || h.marked == d.Version {
		return nil
	}
	if h.unused {
		return WriteHighWaterMark(h.config.MarkFile, h.config.Domain, h.config.Sealer, Mark{})
	}
	if err := WriteHighWaterMark(h.config.MarkFile, h.config.Domain, h.config.Sealer,
		Mark{d.Version, document.Hash(h.data)}); err != nil {
		return err
	}
	h.marked = d.Version
	return nil
}

// Serve records in the mark that this replica may sign SVIDs from now on. A process with Config.Idle must not sign any
// before Serve has succeeded.
func (h *Replica) Serve(ctx context.Context) error {
	if err := h.acquire(ctx); err != nil {
		return err
	}
	defer h.release()
	h.unused = false
	return h.putMark()
}

// reportedVersions holds the newest document versions that agents have reported.
type reportedVersions struct {
	version uint64
	tainted uint64    // version that tainted an authority
	since   time.Time // since when this replica is behind without progress; see caughtUp
}

// behindFor is how long a replica whose store answers may lack a version that an agent has seen. A healthy store
// supplies it at once.
const behindFor = 30 * time.Second

// markText returns the input of a mark's MAC. It has one form without a taint and one with; both are in use.
func (h *Replica) markText(version, tainted uint64) []byte {
	if tainted == 0 {
		return fmt.Appendf(nil, "chancery document mark v1\n%s\n%d\n", h.config.Domain, version)
	}
	return fmt.Appendf(nil, "chancery document mark v2\n%s\n%d\n%d\n", h.config.Domain, version, tainted)
}

// HighWaterMark returns the authenticated mark of the current document, which agents present to their next server.
// tainted is the version that last tainted an authority, or 0.
func (h *Replica) HighWaterMark() (version, tainted uint64, mac []byte) {
	d := h.Document()
	m := h.stamp.Load()
	if m == nil || m.of != d { // cached, because every message to an agent includes it
		version = d.Version
		tainted = d.TaintedAt(h.config.Domain)
		m = &stamp{d, version, tainted, h.config.Sealer.MAC(h.markText(version, tainted))}
		h.stamp.Store(m)
	}
	return m.version, m.tainted, slices.Clone(m.mac)
}

// stamp is the cached mark of one document.
type stamp struct {
	of               *document.Document
	version, tainted uint64
	mac              []byte
}

// CheckHighWaterMark processes a mark from an agent, and returns an error if it is not authentic. A newer version
// triggers a reload; see MaySign.
func (h *Replica) CheckHighWaterMark(version, tainted uint64, mac []byte) error {
	if !h.config.Sealer.CheckMAC(h.markText(version, tainted), mac) {
		return fmt.Errorf("the high-water mark for document version %d was not created with this sealing key", version)
	}
	for {
		have := h.Document().Version
		old := h.reportedVersions.Load()
		known := reportedVersions{}
		if old != nil {
			known = *old
		}
		if version <= max(have, known.version) && tainted <= max(have, known.tainted) {
			return nil
		}
		updated := &reportedVersions{max(version, known.version), max(tainted, known.tainted), time.Now()}
		if known.version > have {
			updated.since = known.since
		}
		if !h.reportedVersions.CompareAndSwap(old, updated) {
			continue
		}
		if tainted > max(have, known.tainted) {
			h.config.Logger.Error(
				"an agent reports that an authority was tainted; signing is paused until this server has loaded that "+
					"document version", "version", have, "tainted", tainted)
		}
		h.Wake()
		return nil
	}
}

// ErrTainted means that another replica tainted an authority in a document version that this one has not loaded.
var ErrTainted = errors.New("an authority was tainted, and this server does not know yet which one")

// MaySign returns an error while this replica must not sign:
//
//   - Its clock is wrong, or it was suspended and has not checked the store since.
//   - An agent has reported a taint in a document version that it lacks. Its own issuer may be the tainted one.
//   - It cannot load another version that an agent has seen. That version may have revoked the caller.
func (h *Replica) MaySign() error {
	if err := h.awake(time.Now()); err != nil {
		return err
	}
	t := h.reportedVersions.Load()
	if t == nil {
		return nil
	}
	if have := h.Document().Version; t.tainted > have {
		return fmt.Errorf(
			"%w: an agent reports a taint in version %d of the authority document, and this server has version "+
				"%d; signing is paused until it has loaded the newer one from the store",
			ErrTainted, t.tainted, have)
	}
	return h.behind(time.Now())
}

// caughtUp restarts the period behindFor when the replica adopts a document that is still older than the reported
// version.
func (h *Replica) caughtUp() {
	if reported := h.reportedVersions.Load(); reported != nil && reported.version > h.Document().Version {
		h.reportedVersions.CompareAndSwap(reported, &reportedVersions{reported.version, reported.tainted, time.Now()})
	}
}

// behind returns an error if an agent has seen a version that this replica cannot load.
func (h *Replica) behind(now time.Time) error {
	t := h.reportedVersions.Load()
	have := h.Document().Version
	if t == nil || t.version <= have {
		return nil
	}
	if _, why := h.Fresh(); why != nil {
		return fmt.Errorf(
			"an agent has seen version %d of the authority document, but this replica has version %d, and issues "+
				"nothing until it has caught up: %w", t.version, have, why)
	}
	if now.Sub(t.since) < behindFor {
		return nil
	}
	return rolledBack("an agent has seen version %d, but the store has version %d", t.version, have)
}
