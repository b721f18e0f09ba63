package verify

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json/v2"
	"errors"
	"fmt"
	"sort"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

// Found is an entry with its place in the log.
type Found struct {
	Index int64
	Raw   []byte // the leaf
	Entry *issuelog.Entry
}

// Query selects the entries that Search returns. Empty fields match everything.
type Query struct {
	Serial   string // hex
	SPIFFEID string
	Since    time.Time
	From     int64                   // index of the first entry that matters
	Keep     func(raw []byte) bool   // prefilter on undecoded entries; called concurrently
	Skip     func(bundle int64) bool // whether a bundle need not be read
}

// Search calls each for every matching entry, in order. It reads all bundles from q.From on, and does not verify them;
// see Log and Prove.
func (r *Reader) Search(ctx context.Context, q Query, each func(Found) error) error {
	var needle []byte
	switch {
	case q.Serial != "":
		needle = []byte(`"serial":"` + q.Serial + `"`)
	case q.SPIFFEID != "":
		needle = []byte(`"spiffe_id":"` + q.SPIFFEID + `"`)
	}
	type result struct {
		found []Found
		err   error
	}
	var bundles []int64
	for n := q.From / issuelog.TileWidth; n < r.bundles(); n++ {
		pruned := r.isPruned(func(p *issuelog.Pruned) bool { return p.Lacks(n) })
		if !pruned && (q.Skip == nil || !q.Skip(n)) {
			bundles = append(bundles, n)
		}
	}
	search := func(i int64) result {
		found, err := r.searchBundle(bundles[i], needle, &q)
		return result{found, err}
	}
	return inOrder(int64(len(bundles)), search, func(_ int64, res result) error {
		for _, f := range res.found {
			if err := each(f); err != nil {
				return err
			}
		}
		return errors.Join(res.err, ctx.Err())
	})
}

// searchBundle returns the entries of bundle n that contain the text needle and match q.
func (r *Reader) searchBundle(n int64, needle []byte, q *Query) (found []Found, err error) {
	name := issuelog.BundlePath(n, r.width(n))
	data, err := r.entries(n)
	if err == errPruned {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("%s/%s: %w", r.Dir, name, err)
	}
	if !bytes.Contains(data, needle) {
		return nil, nil
	}
	for i := range r.width(n) {
		index := n*issuelog.TileWidth + int64(i)
		raw, rest, ok := issuelog.CutEntry(data)
		if !ok {
			return found, fmt.Errorf("%s/%s: entry %d extends past the end of the file", r.Dir, name, index)
		}
		data = rest
		candidate := index >= q.From && bytes.Contains(raw, needle)
		if !candidate || (q.Keep != nil && !q.Keep(raw)) {
			continue
		}
		e, err := issuelog.DecodeEntry(raw)
		if err != nil {
			return found, fmt.Errorf("%s/%s: entry %d: %w", r.Dir, name, index, err)
		}
		if !e.Time.Before(q.Since) {
			found = append(found, Found{index, raw, e})
		}
	}
	return found, nil
}

// IndexOf returns an index before which all entries are older than t, close to the first one that is not. Entries are
// roughly in time order.
//
// Entries from a clock that was far behind only seem to be old. IndexOf therefore also looks at bundles before its
// result, at doubling distances, and searches again if it finds a later entry. It can miss a run of later entries that
// is shorter than the run of misdated ones after it, unless it is at the start of the log.
func (r *Reader) IndexOf(t time.Time) (int64, error) {
	n, err := r.firstSince(t, r.bundles())
	for probe, step := n-1, int64(1); err == nil && probe > 0; {
		probe = max(0, probe-step)
		step = 2 * step
		// An unreadable bundle is no evidence against the order.
		if at, failed := r.firstTime(probe); failed == nil && !at.Before(t) {
			n, err = r.firstSince(t, probe)
			probe = n - 1
			step = 1
		}
	}
	return max(0, n-1) * issuelog.TileWidth, err
}

// firstSince bisects the bundles below end for the first whose first entry is not older than t. It returns end if there
// is none.
func (r *Reader) firstSince(t time.Time, end int64) (_ int64, failed error) {
	n := sort.Search(int(end), func(n int) bool {
		if failed != nil {
			return true
		}
		at, err := r.firstTime(int64(n))
		if err != errPruned { // the age of a pruned bundle is unknown, and bundles before it may have been kept
			failed = err
		}
		return err != nil || !at.Before(t)
	})
	return int64(n), failed
}

// firstTime returns the time of a bundle's first entry, or errPruned.
func (r *Reader) firstTime(n int64) (time.Time, error) {
	name := issuelog.BundlePath(n, r.width(n))
	data, err := r.entries(n)
	if err == errPruned {
		return time.Time{}, err
	} else if err != nil {
		return time.Time{}, fmt.Errorf("%s/%s: %w", r.Dir, name, err)
	}
	raw, _, ok := issuelog.CutEntry(data)
	e, err := issuelog.DecodeEntry(raw)
	if !ok || err != nil {
		return time.Time{}, fmt.Errorf("%s/%s: its first entry does not decode: %w", r.Dir, name, err)
	}
	return e.Time, nil
}

// Proof shows any holder of the log's public key that the entries of one serial are in the log.
type Proof struct {
	Checkpoint string       `json:"checkpoint"`
	Entries    []ProofEntry `json:"entries"`
}

// ProofEntry is one leaf with the hashes that lead to the root.
type ProofEntry struct {
	Index int64       `json:"index"`
	Entry string      `json:"entry"`
	Proof []tlog.Hash `json:"proof"`
}

// maxProof bounds a file that is read as a proof.
const maxProof = 1 << 20

// ErrNotLogged says that a log has no entry of a serial.
var ErrNotLogged = errors.New("not in the log")

// Prove makes the proof for a serial: its intent, and its certificate if the log has it. Each hash that it uses is
// verified against the checkpoint.
func (r *Reader) Prove(ctx context.Context, serial string) (*Proof, error) {
	p := &Proof{Checkpoint: r.Checkpoint.Note}
	err := r.Search(ctx, Query{Serial: serial}, func(f Found) error {
		if f.Entry.Serial != serial {
			return nil
		}
		hashes, err := tlog.ProveRecord(r.Checkpoint.Size, f.Index, r.hashes())
		if err != nil {
			return fmt.Errorf("proving entry %d: %w", f.Index, err)
		}
		p.Entries = append(p.Entries, ProofEntry{f.Index, string(f.Raw), hashes})
		return nil
	})
	if err != nil {
		return nil, err
	}
	if len(p.Entries) == 0 && r.isPruned(func(p *issuelog.Pruned) bool { return p.Entries > 0 }) {
		return nil, fmt.Errorf("serial %s: %w %s, from which expired entries were pruned", serial, ErrNotLogged,
			r.Checkpoint.Origin)
	} else if len(p.Entries) == 0 {
		return nil, fmt.Errorf("serial %s: %w %s of size %d", serial, ErrNotLogged, r.Checkpoint.Origin,
			r.Checkpoint.Size)
	}
	_, _, err = p.Check(r.PublicKey, nil)
	return p, err
}

// DecodeProof reads a proof, strictly.
func DecodeProof(data []byte) (*Proof, error) {
	if len(data) > maxProof {
		return nil, fmt.Errorf("proof has %d bytes; the limit is %d", len(data), maxProof)
	}
	p := new(Proof)
	if err := json.Unmarshal(data, p, json.RejectUnknownMembers(true)); err != nil {
		return nil, fmt.Errorf("not a proof from `chancery log prove -o json`: %w", yamldoc.DecodingError(err))
	}
	return p, nil
}

// Check verifies a proof with the log's public key, without the log: the signature, and that each entry is in the tree.
// A certificate in DER, if given, must be the one that the entries are about. It returns what was proved.
func (p *Proof) Check(publicKey string, certificate []byte) (*issuelog.Checkpoint, []Found, error) {
	c, err := issuelog.ParseCheckpoint([]byte(p.Checkpoint), publicKey)
	if err != nil {
		return nil, nil, err
	}
	if len(p.Entries) == 0 {
		return nil, nil, errors.New("the proof has no entries")
	}
	var all []Found
	var serial, tbs string
	for _, pe := range p.Entries {
		if pe.Index < 0 || pe.Index >= c.Size {
			return nil, nil, fmt.Errorf("entry %d is outside the checkpoint of size %d", pe.Index, c.Size)
		}
		raw := []byte(pe.Entry)
		if err := tlog.CheckRecord(pe.Proof, c.Size, c.Root, pe.Index, tlog.RecordHash(raw)); err != nil {
			return nil, nil, fmt.Errorf("entry %d is not in the tree that the log signed: %w", pe.Index, err)
		}
		e, err := issuelog.DecodeEntry(raw)
		if err != nil {
			return nil, nil, fmt.Errorf("entry %d: %w", pe.Index, err)
		}
		if f := factOf(raw); f.problem != "" {
			return nil, nil, fmt.Errorf("entry %d: %s", pe.Index, f.problem)
		} else if e.Event == audit.Intent {
			tbs = e.TBSHash
		}
		if serial != "" && e.Serial != serial {
			return nil, nil, fmt.Errorf("the proof covers serials %s and %s; expected only one", serial, e.Serial)
		}
		serial = e.Serial
		all = append(all, Found{pe.Index, raw, e})
	}
	if tbs == "" {
		return nil, nil, fmt.Errorf("the proof lacks the intent of serial %s", serial)
	}
	for _, f := range all {
		if err := matches(f.Entry.Certificate, tbs); err != nil {
			return nil, nil, fmt.Errorf("entry %d: %w", f.Index, err)
		}
	}
	return c, all, matches(certificate, tbs)
}

// matches returns an error unless der is nil, or its to-be-signed bytes have the SHA-256 hash want, in hex.
func matches(der []byte, want string) error {
	if der == nil {
		return nil
	}
	tbs, serial, err := splitCertificate(der)
	if err != nil {
		return err
	}
	if sum := sha256.Sum256(tbs); hex.EncodeToString(sum[:]) != want {
		return fmt.Errorf("certificate %x does not match the intent", serial)
	}
	return nil
}
