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

	"github.com/chancery-project/chancery/internal/infile"
)

const prunedFile = "pruned"

// Pruned records what retention has deleted. The log's key signs it, so that a verifier can tell pruning from loss. All
// numbers count full bundles, the files of 256 entries each.
type Pruned struct {
	Entries int64               `json:"entries"` // the bundles before this one are deleted, except for Kept
	Hashes  int64               `json:"hashes"`  // likewise their leaf hashes, except those of archived checkpoints
	Kept    map[int64]time.Time `json:"kept"`    // bundles with unexpired entries, and when the last expires
	// Last lists the files whose deletion this version of the record announced. After a crash they may still exist.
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
	if err := readSigned(dir, prunedFile, publicKey, p); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return p, nil
}

// signedHeader is signed with a file's JSON. It keeps the file from being read as a checkpoint, or as another file.
func signedHeader(name string) string { return "chancery " + name + " v1\n" }

// readSigned verifies a file that Log.Save has written, and decodes its JSON into v.
func readSigned(dir, name, publicKey string, v any) error {
	path := filepath.Join(dir, name)
	data, err := infile.Read(path, 64<<20)
	if err != nil {
		return err
	}
	verifier, err := note.NewVerifier(publicKey)
	if err != nil {
		return err
	}
	n, err := note.Open(data, note.VerifierList(verifier))
	if err == nil {
		err = json.Unmarshal([]byte(strings.TrimPrefix(n.Text, signedHeader(name))), v)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// Load verifies and decodes a file that Save has written. The error is fs.ErrNotExist if there is none.
func (l *Log) Load(name string, v any) error { return readSigned(l.disk.dir, name, l.public, v) }

// Save atomically replaces a file in the log's directory with v as JSON, signed with the log's key. It is for facts
// about the entries, and the name must not be that of one of the log's own files.
func (l *Log) Save(name string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	signed, err := note.Sign(&note.Note{Text: signedHeader(name) + string(text) + "\n"}, l.signer)
	if err != nil {
		return err
	}
	return l.disk.replace(name, signed)
}
