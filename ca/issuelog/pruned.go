package issuelog

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/mod/sumdb/note"

	"github.com/chancery-project/chancery/internal/lib/infile"
)

const (
	prunedFile = "pruned"
	// prunedHeader is signed; it keeps the note from being read as a checkpoint.
	prunedHeader = "chancery pruned v1\n"
)

// Pruned records what retention has deleted. The log's key signs it, so that a verifier can tell pruning from loss.
// All numbers count full bundles.
type Pruned struct {
	Entries int64               `json:"entries"` // the bundles before this one are deleted, except for Kept
	Hashes  int64               `json:"hashes"`  // likewise their leaf hashes, except those of archived checkpoints
	Kept    map[int64]time.Time `json:"kept"`    // bundles with unexpired entries, and when the last expires
	// Last lists the files that this record gave up. After a crash they may still exist.
	Last []string `json:"last,omitempty"`
}

// Lacks reports whether the entries of a bundle were pruned.
func (p *Pruned) Lacks(bundle int64) bool {
	_, kept := p.Kept[bundle]
	return bundle < p.Entries && !kept
}

// ReadPruned reads and verifies a log's record of pruning. It is empty if nothing was pruned.
func ReadPruned(dir, publicKey string) (*Pruned, error) {
	p := &Pruned{Kept: map[int64]time.Time{}}
	path := filepath.Join(dir, prunedFile)
	data, err := infile.Read(path, 64<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	} else if err != nil {
		return nil, err
	}
	verifier, err := note.NewVerifier(publicKey)
	if err != nil {
		return nil, err
	}
	n, err := note.Open(data, note.VerifierList(verifier))
	if err == nil {
		err = json.Unmarshal([]byte(strings.TrimPrefix(n.Text, prunedHeader)), p)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return p, nil
}

func (l *Log) writePruned(p *Pruned) error {
	text, err := json.Marshal(p)
	if err != nil {
		return err
	}
	signed, err := note.Sign(&note.Note{Text: prunedHeader + string(text) + "\n"}, l.signer)
	if err != nil {
		return err
	}
	return l.disk.replace(prunedFile, signed)
}
