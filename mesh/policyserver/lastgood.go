package policyserver

import (
	"cmp"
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

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/policy"
)

// LastGood stores the last valid version of each object, so that it still applies after a restart while the current
// version is invalid.
type LastGood struct {
	File   string
	Logger *slog.Logger
	stored [sha256.Size]byte // of the file's contents, which may be megabytes
}

// goodObject is an entry of the file.
type goodObject struct {
	From   string          `json:"from"`             // the attacher's source
	Source string          `json:"source,omitempty"` // for messages
	Object json.RawMessage `json:"object"`

	namespace string
}

// framing bounds the JSON around an object's fields, and that around the objects.
const framing = 64

func (o goodObject) size() int { return framing + len(o.From) + len(o.Source) + len(o.Object) }

const (
	goodVersion = 1
	maxGood     = 256 << 20 // bytes of the file
	// completeMark ends From in an entry that has no object, and says that the file has all of that source's. These
	// entries come last, so a damaged file never counts as complete.
	completeMark = " (complete)"
	// Delays between writes, and before a failed write is retried.
	goodPause = 2 * time.Second
	goodAgain = time.Minute
)

// Restore loads the stored objects of these sources into an empty intake, without marking any source as ready. A
// failure is only logged, because it affects only objects that are invalid now.
func (g *LastGood) Restore(in *Intake, parse func(data []byte, source string) policy.Object, sources []string) {
	err := strictjson.EachObject(g.File, maxGood, "version", goodVersion, func(o goodObject) {
		if source, is := strings.CutSuffix(o.From, completeMark); is && slices.Contains(sources, source) {
			in.markComplete(source)
		}
		if !slices.Contains(sources, o.From) {
			return
		}
		if read := (ReadObjects{Object: parse(o.Object, o.Source), JSON: o.Object}); len(read.Errors) == 0 {
			in.Put(o.From, read)
		}
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		g.Logger.Warn("cannot load the last valid policy versions: invalid objects deny the traffic that they target",
			"file", g.File, "reason", err.Error())
	}
}

// Keep stores the objects after each change, until ctx is canceled.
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
			clock.Await(ctx, changed)
		}
		select { // batch changes
		case <-ctx.Done():
			return g.store(in)
		case <-in.completed:
		case <-time.After(pause):
		}
	}
}

// store replaces the file atomically.
func (g *LastGood) store(in *Intake) error {
	complete := in.completeSources() // first, so that none is named whose objects are still to come
	objects, omitted := withinFile(in.good(), maxGood-len(complete)<<10)
	for _, source := range complete {
		if len(omitted) == 0 {
			objects = append(objects, goodObject{From: source + completeMark, Object: json.RawMessage("{}")})
		}
	}
	data, err := strictjson.JoinObjects("version", goodVersion, objects, goodObject.size)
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
	if len(omitted) > 0 {
		g.Logger.Warn("not storing the last valid policy versions of the largest namespaces; after a restart, their "+
			"invalid objects would deny the traffic that they target", "namespaces", omitted, "limit", maxGood)
	}
	return nil
}

// withinFile omits the namespaces with the most bytes until the others fit, so that none can cost the others theirs.
func withinFile(all []goodObject, limit int) (_ []goodObject, omitted []string) {
	sizes := map[string]int{}
	total := framing
	for _, o := range all {
		sizes[o.namespace] += o.size()
		total += o.size()
	}
	for _, namespace := range slices.SortedFunc(maps.Keys(sizes), func(a, b string) int {
		return cmp.Or(sizes[b]-sizes[a], strings.Compare(a, b))
	}) {
		if total > limit {
			total -= sizes[namespace]
			omitted = append(omitted, namespace)
		}
	}
	return slices.DeleteFunc(all, func(o goodObject) bool { return slices.Contains(omitted, o.namespace) }), omitted
}

// good returns the last valid version of each object that can fall back to one, or that other clusters may inherit.
func (in *Intake) good() []goodObject {
	in.mu.Lock()
	defer in.mu.Unlock()
	all := []goodObject{}
	for _, from := range slices.Sorted(maps.Keys(in.objects)) {
		objects := in.objects[from]
		for _, ref := range slices.SortedFunc(maps.Keys(objects),
			func(a, b policy.Ref) int { return strings.Compare(a.String(), b.String()) }) {
			if k := objects[ref]; k.inEffect.valid && (!k.latest.NoFallback || in.attacher.Inherits()) {
				all = append(all, goodObject{from, k.latest.Source, k.inEffect.json, ref.Namespace})
			}
		}
	}
	return all
}

// changes returns a channel that is closed at the next change.
func (in *Intake) changes() <-chan struct{} {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.changed.Next()
}

// touched signals a change. The caller holds mu.
func (in *Intake) touched() {
	in.version++
	in.changed.Notify()
}
