package policies

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/policy"
)

// LastGood is where the last good state of each object is kept over restarts (decision D26): an object that is not valid when the server starts
// counts as it did before, and is not taken for one that never was valid.
type LastGood struct {
	File   string
	Logger *slog.Logger
	stored [sha256.Size]byte // of what is in the file, which may be megabytes
}

// goodFile is the form of that file.
type goodFile struct {
	Version int          `json:"version"`
	Objects []goodObject `json:"objects"`
}

type goodObject struct {
	From   string          `json:"from"`             // of the attacher's sources
	Source string          `json:"source,omitempty"` // for people
	Object json.RawMessage `json:"object"`
}

const (
	goodVersion = 1
	maxGood     = 256 << 20 // bytes of the file
	// Changes are stored this far apart; what could not be stored is stored later.
	goodPause = 2 * time.Second
	goodAgain = time.Minute
)

// Restore puts what was kept of these sources into the intake, which has taken nothing yet. It makes no source ready. What cannot be read is
// left out, and the log says so: it counts only for objects that are not valid now.
func (g *LastGood) Restore(in *Intake, parse func(data []byte, source string) policy.Object, sources []string) {
	data, err := strictjson.Read(g.File, maxGood)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	var f goodFile
	if err == nil {
		err = strictjson.Kept(data, maxGood, goodVersion, &f, &f.Version)
	}
	if err != nil {
		g.Logger.Warn("cannot load the last valid policy versions: invalid objects deny the traffic that they target",
			"file", g.File, "reason", err.Error())
		return
	}
	for _, o := range f.Objects {
		read := ReadObjects{Object: parse(o.Object, o.Source), JSON: o.Object}
		if len(read.Errors) == 0 && slices.Contains(sources, o.From) {
			in.Put(o.From, read)
		}
	}
	g.stored = sha256.Sum256(data)
}

// Keep stores what counts whenever it has changed, until ctx ends.
func (g *LastGood) Keep(ctx context.Context, in *Intake) error {
	for {
		changed := in.changes()
		pause := goodPause
		if err := g.store(in); err != nil {
			pause = goodAgain
			g.Logger.Warn(
				"cannot store the last valid policy versions; after a restart, invalid objects would deny the traffic "+
					"that they target", "reason", err.Error())
		} else {
			select {
			case <-ctx.Done():
				return nil
			case <-changed:
			}
		}
		select { // several come together
		case <-ctx.Done():
			return g.store(in)
		case <-time.After(pause):
		}
	}
}

// store writes the file. A crash in it leaves the one before.
func (g *LastGood) store(in *Intake) error {
	data, err := json.Marshal(goodFile{goodVersion, in.good()})
	if err != nil {
		return err
	}
	sum := sha256.Sum256(data)
	if sum == g.stored {
		return nil
	}
	if len(data) > maxGood {
		return fmt.Errorf("they take %d bytes; the limit is %d", len(data), maxGood)
	}
	if err := process.ReplaceFile(g.File, data, 0o600); err != nil {
		return err
	}
	g.stored = sum
	return nil
}

// good returns what counts of each object that is valid, or was.
func (in *Intake) good() []goodObject {
	in.mu.Lock()
	defer in.mu.Unlock()
	all := []goodObject{}
	for _, from := range slices.Sorted(maps.Keys(in.objects)) {
		objects := in.objects[from]
		for _, ref := range slices.SortedFunc(maps.Keys(objects), func(a, b policy.Ref) int { return strings.Compare(a.String(), b.String()) }) {
			if k := objects[ref]; k.whole {
				all = append(all, goodObject{from, k.now.Source, k.raw})
			}
		}
	}
	return all
}

// changes returns a channel that is closed with the next change of an object.
func (in *Intake) changes() <-chan struct{} {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.changed
}

// touched says that an object has changed. Caller holds mu.
func (in *Intake) touched() {
	close(in.changed)
	in.changed = make(chan struct{})
}
