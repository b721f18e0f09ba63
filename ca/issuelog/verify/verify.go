// Package verify reads issuance logs: it verifies a whole log, proves that a serial is in it, and searches it. It never
// writes or repairs a log.
//
// Log recomputes everything from the entries and reports inconsistencies. Prove creates an inclusion proof, which
// Proof.Check verifies without the log. Both need only the public key and the directory or proof.
package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
)

// Config configures Log.
type Config struct {
	Dir       string
	PublicKey string // empty for the one in the directory
	// Earlier is an optional earlier checkpoint of the same log. The log must still start with its entries.
	Earlier     []byte
	EarlierName string // of its file, for messages
}

// Report is what Log found.
type Report struct {
	Origin       string    `json:"origin"`
	Size         int64     `json:"size"` // entries in the tree
	Root         tlog.Hash `json:"root"`
	Intents      int64     `json:"intents"`
	Certificates int64     `json:"certificates"`
	Failed       int64     `json:"failed"` // intents after which signing failed
	Open         int64     `json:"open"`   // intents without a result: their certificates may exist
	// Pending counts journal entries, which enter the tree within a second or at the next start.
	Pending  int64     `json:"pending"`
	Pruned   int64     `json:"pruned,omitempty"` // entries that retention deleted; the other counts exclude them
	Findings []Finding `json:"findings"`
	More     int       `json:"moreFindings,omitempty"` // that were left out
}

// Finding is an inconsistency in a log.
type Finding struct {
	File    string `json:"file"`
	Index   int64  `json:"index"` // of the entry, -1 for none
	Serial  string `json:"serial,omitempty"`
	Problem string `json:"problem"`
}

// String names the file, the entry and what is wrong.
func (f Finding) String() string {
	if f.Index < 0 {
		return fmt.Sprintf("%s: %s", f.File, f.Problem)
	}
	serial := cmp.Or(f.Serial, "unreadable")
	return fmt.Sprintf("%s: entry %d, serial %s: %s", f.File, f.Index, serial, f.Problem)
}

// maxFindings bounds a report.
const maxFindings = 100

// verifier is one run of Log.
type verifier struct {
	r       *Reader
	report  *Report
	earlier *issuelog.Checkpoint

	// Two trees are built: of the entries, and of the hashes in tiles of level 0. Where they differ, the one whose root
	// is the checkpoint's says which file was changed.
	entries, hashes issuelog.TileTree
	differing       []difference
	earlierRoot     tlog.Hash
	serials         serialStates
	orphansUntil    int64       // before this index, a result's intent may have been pruned
	level1          []tlog.Hash // the last tile of level 1 that was read,
	level1Name      string      // and its name
}

// difference is an entry whose hash is not the one in its tile, or that cannot be read.
type difference struct {
	index        int64
	serial       string
	bundle, tile string
	problem      string // see fact.problem
	unread       bool   // the entry cannot be read, so the tree of entries has the tile's hash
}

// Log verifies a whole log: the checkpoint's signature and root, every tile, consistency with an earlier checkpoint,
// and that each result matches its intent. Problems in the log go into the report. An error means that verification
// could not run.
func Log(ctx context.Context, c Config) (*Report, error) {
	r, err := OpenReader(c.Dir, c.PublicKey)
	if err != nil {
		return nil, err
	}
	v := &verifier{r: r, report: &Report{
		Origin: r.Checkpoint.Origin, Size: r.Checkpoint.Size, Root: r.Checkpoint.Root, Findings: []Finding{},
	}, serials: serialStates{}}
	if c.Earlier != nil {
		v.earlier, err = issuelog.ParseCheckpoint(c.Earlier, r.PublicKey)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", c.EarlierName, err)
		}
	}
	v.recordEarlier()
	err = inOrder(r.bundles(), r.readBundle, func(n int64, b bundle) error {
		if b.tileErr == errPruned {
			return errors.Join(v.skip(n), ctx.Err())
		}
		v.take(n, b)
		return ctx.Err()
	})
	if err != nil {
		return nil, err
	}
	v.checkEdge()
	v.checkRoot()
	v.checkEarlier(c.EarlierName)
	v.checkJournals()
	for _, s := range v.serials {
		if s.state == intended {
			v.report.Open++
		}
	}
	return v.report, nil
}

// find adds a finding to the report, or only counts it beyond maxFindings.
func (v *verifier) find(f Finding) {
	if len(v.report.Findings) == maxFindings {
		v.report.More++
		return
	}
	f.File = filepath.Join(v.r.Dir, f.File)
	v.report.Findings = append(v.report.Findings, f)
}

// bundle is what was read of 256 entries.
type bundle struct {
	file, tile string
	facts      []fact
	hashes     []tlog.Hash // in the tile; nil if it cannot be read
	problem    string      // of the bundle as a whole, after its facts
	tileErr    error
	pruned     bool // its entries were deleted
}

// readBundle reads a bundle and its tile of level 0. It is called from many goroutines.
func (r *Reader) readBundle(n int64) bundle {
	width := r.width(n)
	b := bundle{file: issuelog.BundlePath(n, width), tile: issuelog.TilePath(0, n, width)}
	tile, err := r.readPrunable(b.tile, func(p *issuelog.Pruned) bool { return n < p.Hashes && p.Lacks(n) })
	if err == nil {
		b.hashes, err = issuelog.DecodeHashes(tile, width)
	}
	b.tileErr = err
	data, err := r.entries(n)
	b.pruned = err == errPruned
	if b.pruned {
		return b
	} else if err != nil {
		b.problem = err.Error()
		return b
	}
	for range width {
		entry, rest, ok := issuelog.CutEntry(data)
		if !ok {
			b.facts = append(b.facts, fact{
				serial: guessSerial(data), problem: "its length extends past the end of the file",
			})
			return b
		}
		b.facts = append(b.facts, factOf(entry))
		data = rest
	}
	if len(data) > 0 {
		b.problem = fmt.Sprintf("%d bytes after its last entry", len(data))
	}
	return b
}

// take adds a bundle to both trees and to the states of the serials.
func (v *verifier) take(n int64, b bundle) {
	if b.tileErr != nil {
		v.find(Finding{File: b.tile, Index: -1, Problem: b.tileErr.Error()})
	}
	if b.problem != "" {
		v.find(Finding{File: b.file, Index: -1, Problem: b.problem})
	}
	if b.pruned {
		v.recordPruned(n)
	}
	var entryTiles, hashTiles []upper
	for i := range v.r.width(n) {
		index := n*issuelog.TileWidth + int64(i)
		var f fact
		readable := i < len(b.facts) && b.facts[i].hashed
		if i < len(b.facts) {
			f = b.facts[i]
		}
		var tileHash tlog.Hash
		switch {
		case b.hashes != nil:
			tileHash = b.hashes[i]
		case readable:
			tileHash = f.hash
		}
		if !readable {
			f.hash = tileHash // go on with what the tile says
		}
		if i < len(b.facts) && (!readable || f.hash != tileHash) {
			v.differing = append(v.differing, difference{index, f.serial, b.file, b.tile, f.problem, !readable})
		}
		if readable {
			v.judge(index, b.file, &f)
		}
		v.entries.Add(f.hash, collect(&entryTiles))
		v.hashes.Add(tileHash, collect(&hashTiles))
		v.recordEarlier()
	}
	v.checkUpper(entryTiles, hashTiles)
}

// judge checks an entry against the earlier ones.
func (v *verifier) judge(index int64, file string, f *fact) {
	problem := f.problem
	if problem == "" {
		problem = v.serials.enter(f, v.report)
	}
	if problem == noIntent && index < v.orphansUntil {
		return
	}
	if problem != "" {
		v.find(Finding{File: file, Index: index, Serial: f.serial, Problem: problem})
	}
}

// upper is a tile above level 0.
type upper struct {
	level  int
	n      int64
	hashes []tlog.Hash
}

// collect returns a callback that appends the full tiles above level 0 to a list.
func collect(into *[]upper) issuelog.FullTile {
	return func(level int, n int64, hashes []tlog.Hash) error {
		if level > 0 {
			*into = append(*into, upper{level, n, hashes})
		}
		return nil
	}
}

// checkUpper compares the stored tiles above level 0 with those that the two trees have computed. A hash that matches
// either tree is accepted, because checkRoot reports the differences between the trees.
func (v *verifier) checkUpper(entries, hashes []upper) {
	for i, e := range entries {
		name := issuelog.TilePath(e.level, e.n, len(e.hashes))
		data, err := v.r.read(name)
		var have []tlog.Hash
		if err == nil {
			have, err = issuelog.DecodeHashes(data, len(e.hashes))
		}
		if err != nil {
			v.find(Finding{File: name, Index: -1, Problem: err.Error()})
			continue
		}
		for k, h := range have {
			if h != e.hashes[k] && h != hashes[i].hashes[k] {
				span := int64(1) << (8 * e.level)
				first := (e.n*issuelog.TileWidth + int64(k)) * span
				v.find(Finding{File: name, Index: -1, Problem: fmt.Sprintf("hash %d does not match entries %d to %d",
					k, first, first+span-1)})
			}
		}
	}
}

// checkEdge compares the tiles above level 0 that are not full.
func (v *verifier) checkEdge() {
	var e, h []upper
	for level := 1; level < len(v.entries.Levels); level++ {
		if len(v.entries.Levels[level]) > 0 {
			e = append(e, upper{level, v.entries.Tile(level), v.entries.Levels[level]})
			h = append(h, upper{level, v.hashes.Tile(level), v.hashes.Levels[level]})
		}
	}
	v.checkUpper(e, h)
}

// checkRoot compares both trees with the checkpoint, and attributes each difference to a file.
func (v *verifier) checkRoot() {
	want := v.r.Checkpoint.Root
	entriesRight := v.entries.Root() == want
	hashesRight := v.hashes.Root() == want
	// The differences are listed first, because the other findings may follow from them.
	others := v.report.Findings
	v.report.Findings = []Finding{}
	for _, d := range v.differing {
		f := Finding{File: d.bundle, Index: d.index, Serial: d.serial}
		switch {
		case d.unread:
			f.Problem = "it cannot be read"
		case entriesRight:
			f.File = d.tile
			f.Problem = "its hash in the tile was changed; the entry is as signed"
		case hashesRight:
			f.Problem = "it is not the entry that was signed"
		default:
			tile := filepath.Join(v.r.Dir, d.tile)
			f.Problem = "it does not match the hash in " + tile + "; one of the two was changed"
		}
		if d.problem != "" {
			f.Problem += " (" + d.problem + ")"
		}
		v.find(f)
	}
	v.report.Findings = append(v.report.Findings, others...)
	if n := len(v.report.Findings); n > maxFindings {
		v.report.Findings = v.report.Findings[:maxFindings]
		v.report.More = v.report.More + n - maxFindings
	}
	if !entriesRight && !hashesRight {
		got := v.entries.Root()
		v.find(Finding{File: issuelog.CheckpointFile, Index: -1, Problem: fmt.Sprintf(
			"its root is %v, but the entries hash to %v: the entries are not those that were signed", want, got)})
	}
}

// recordEarlier keeps the root that the log had at the size of the earlier checkpoint.
func (v *verifier) recordEarlier() {
	if v.earlier != nil && v.entries.Size == v.earlier.Size {
		v.earlierRoot = v.entries.Root()
	}
}

// checkEarlier detects a fork: two checkpoints under one key, neither of which extends the other.
func (v *verifier) checkEarlier(name string) {
	e := v.earlier
	switch {
	case e == nil:
	case e.Size > v.r.Checkpoint.Size:
		v.find(Finding{File: issuelog.CheckpointFile, Index: -1, Problem: fmt.Sprintf(
			"FORK: %s is signed by the same key for %s; the log has %d: entries were removed, or an old "+
				"copy was restored", name, text.Count(e.Size, "entry"), v.r.Checkpoint.Size)})
	case e.Root != v.earlierRoot:
		v.find(Finding{File: issuelog.CheckpointFile, Index: -1, Problem: fmt.Sprintf(
			"FORK: %s is signed by the same key for the first %d entries with root %v; those of the log give %v: "+
				"an entry before index %[2]d was removed, added or changed, and the log rebuilt",
			name, e.Size, e.Root, v.earlierRoot)})
	}
}

// checkJournals counts the entries that are not in the tree yet.
func (v *verifier) checkJournals() {
	for _, name := range issuelog.JournalFiles {
		var err error
		for range 3 { // a server may empty it at this very moment
			var pending int64
			if pending, err = v.pending(filepath.Join(v.r.Dir, name)); err == nil {
				v.report.Pending += pending
				break
			}
		}
		if err != nil {
			v.find(Finding{File: name, Index: -1, Problem: err.Error()})
		}
	}
}

// pending returns the number of entries in a journal that the checkpoint does not cover.
func (v *verifier) pending(path string) (pending int64, err error) {
	f, err := infile.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	defer f.Close()
	err = issuelog.ReadJournal(f, func(index int64, _ []byte) error {
		if index >= v.r.Checkpoint.Size {
			pending++
		}
		return nil
	})
	if errors.Is(err, issuelog.ErrTorn) { // the next start cuts it
		err = nil
	}
	return pending, err
}
