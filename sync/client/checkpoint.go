package client

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/note"

	"github.com/chancery-project/chancery/internal/text"
)

const maxCheckpoint = 4 << 10 // bytes

// Checkpoint is a signed statement of an issuance log (C2SP tlog-checkpoint). Its signature is not verified, because
// agents do not have the logs' keys. They can only detect that two checkpoints contradict each other.
type Checkpoint struct {
	Origin string
	Size   int64
	Text   string // the whole signed note

	root string   // the root hash, in base64
	keys []uint32 // key hashes of the origin's signatures
}

// ParseCheckpoint reads a checkpoint.
func ParseCheckpoint(text string) (*Checkpoint, error) {
	if len(text) > maxCheckpoint {
		return nil, fmt.Errorf("checkpoint is %d bytes long; the limit is %d", len(text), maxCheckpoint)
	}
	_, err := note.Open([]byte(text), note.VerifierList())
	unverified, ok := errors.AsType[*note.UnverifiedNoteError](err)
	if !ok {
		return nil, errors.New("checkpoint is not a signed note")
	}
	lines := strings.Split(unverified.Note.Text, "\n")
	if len(lines) < 4 || lines[0] == "" {
		return nil, errors.New("checkpoint must have three lines: origin, size and root hash")
	}
	c := &Checkpoint{Origin: lines[0], Text: text, root: lines[2]}
	c.Size, err = strconv.ParseInt(lines[1], 10, 64)
	if err != nil || c.Size < 0 || strconv.FormatInt(c.Size, 10) != lines[1] {
		return nil, fmt.Errorf("invalid checkpoint size %.40q", lines[1])
	}
	if root, err := base64.StdEncoding.Strict().DecodeString(lines[2]); err != nil || len(root) != 32 {
		return nil, fmt.Errorf("invalid checkpoint root hash %.80q", lines[2])
	}
	for _, s := range unverified.Note.UnverifiedSigs {
		if s.Name == c.Origin {
			c.keys = append(c.keys, s.Hash)
		}
	}
	if len(c.keys) == 0 {
		return nil, fmt.Errorf("checkpoint is not signed by its origin %.200q", c.Origin)
	}
	slices.Sort(c.keys)
	return c, nil
}

// Contradicts describes how another checkpoint of the same log contradicts this one. kind is a metric label, and empty
// if there is no contradiction. A smaller size is a contradiction only if other is known to be later.
func (c *Checkpoint) Contradicts(other *Checkpoint, later bool) (kind, why string) {
	switch {
	case !slices.ContainsFunc(c.keys, func(k uint32) bool { return slices.Contains(other.keys, k) }):
		return "key", fmt.Sprintf("checkpoint is signed with key %08x; earlier ones were signed with %08x",
			other.keys, c.keys)
	case other.Size == c.Size && other.root != c.root:
		return "changed", fmt.Sprintf("root hash at size %d is %s; it was %s", c.Size, other.root, c.root)
	case later && other.Size < c.Size:
		return "shrunk", fmt.Sprintf("the log has %s; it had %d before", text.Count(other.Size, "entry"), c.Size)
	}
	return "", ""
}
