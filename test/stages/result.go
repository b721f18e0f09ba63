package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// outcome is how a stage ended.
type outcome string

const (
	passed  outcome = "passed"
	failed  outcome = "FAILED"
	partial outcome = "partial" // nothing failed, but the run does not count; result.Note says why
)

// result is the record of one run of a stage.
type result struct {
	Stage, Hash string
	Outcome     outcome
	Note        string `json:",omitempty"`
	Finished    time.Time
	Duration    time.Duration // of its steps, without the early ones
	CPU         time.Duration // of the same steps
	SetUp       time.Duration // of installing tools, compiling, and early steps

	tally
}

// tally lists tests and subtests, each as "DIRECTORY NAME".
type tally struct {
	Passed, Failed []string
	Skipped        map[string]string // with the last line that each logged

	seconds map[string]float64 // that each passed test took; not stored
}

// store is a directory with a result and a log for each stage and hash. Stores are merged by copying their files.
type store string

func (s store) path(stage, hash, extension string) string {
	return filepath.Join(string(s), stage+"-"+hash+extension)
}

// load returns nil if the stage has not run with this hash.
func (s store) load(stage, hash string) (*result, error) {
	name := s.path(stage, hash, ".json")
	data, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	r := &result{}
	if err := json.Unmarshal(data, r); err != nil {
		return nil, fmt.Errorf("reading %s: %w; delete the file to run the stage again", name, err)
	}
	if r.Stage != stage || r.Hash != hash {
		return nil, fmt.Errorf("%s is the result of another run; delete the file to run the stage again", name)
	}
	return r, nil
}

// save replaces an earlier result, so a failure ends an earlier pass.
func (s store) save(r *result) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	name := s.path(r.Stage, r.Hash, ".json")
	if err := os.WriteFile(name+".new", data, 0o644); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}
