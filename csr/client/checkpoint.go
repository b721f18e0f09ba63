package client

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/note"
)

// This file owns what can be told of an issuance log by its checkpoints alone: what one says, and whether two contradict each other.
//
// It refuses to vouch for one: agents do not hold the keys of logs.

const maxCheckpoint = 4 << 10 // of one

// Checkpoint is a signed statement of an issuance log, as the server gave it (C2SP tlog-checkpoint). Its signature is
// not verified: the agent does not hold the logs' keys. What it can tell is whether two of them contradict each other.
type Checkpoint struct {
	Origin string
	Size   int64
	Text   string // all of it

	root string
	keys []uint32 // hashes of the keys by which the origin signed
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
	if c.Size, err = strconv.ParseInt(lines[1], 10, 64); err != nil || c.Size < 0 || strconv.FormatInt(c.Size, 10) != lines[1] {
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

// Contradicts says how another checkpoint of the same log contradicts this one: kind is for counting, and empty if it
// does not. Only one that is later may not be smaller.
func (c *Checkpoint) Contradicts(other *Checkpoint, later bool) (kind, why string) {
	switch {
	case !slices.ContainsFunc(c.keys, func(k uint32) bool { return slices.Contains(other.keys, k) }):
		return "key", fmt.Sprintf("checkpoint is signed with key %08x; earlier ones were signed with %08x",
			other.keys, c.keys)
	case other.Size == c.Size && other.root != c.root:
		return "changed", fmt.Sprintf("root hash at size %d is %s; it was %s", c.Size, other.root, c.root)
	case later && other.Size < c.Size:
		return "shrunk", fmt.Sprintf("the log has %d entries; it had %d before", other.Size, c.Size)
	}
	return "", ""
}
