package policyserver

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/mesh/lastgood"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/policy"
)

// LastGood stores the last valid version of each object, so that it still applies after a restart while the current
// version is invalid.
type LastGood struct{ file lastgood.File[goodObject] }

// NewLastGood returns a LastGood that has not read its file yet.
func NewLastGood(path string, logger *slog.Logger) *LastGood {
	return &LastGood{lastgood.File[goodObject]{
		Path: path, FormatKey: "version", MaxBytes: maxGood, Logger: logger,
		Contents: "the last valid policy versions", Loss: "invalid objects deny the traffic that they target",
	}}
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

// JSONSize estimates the size of the entry's JSON.
func (o goodObject) JSONSize() int { return framing + len(o.From) + len(o.Source) + len(o.Object) }

const (
	maxGood = 256 << 20 // bytes of the file
	// completeMark is the suffix of From in an entry without an object. Such an entry says that the file has all
	// objects of that source. These entries come last, so a damaged file never counts as complete.
	completeMark = " (complete)"
	// Delays between writes, and before a failed write is retried.
	goodPause = 2 * time.Second
	goodAgain = time.Minute
)

// Restore loads the stored objects of these sources into an empty intake, without marking any source as ready.
func (g *LastGood) Restore(in *Intake, parse func(data []byte, source string) policy.Object, sources []string) {
	g.file.Load(func(o goodObject) {
		if source, is := strings.CutSuffix(o.From, completeMark); is && slices.Contains(sources, source) {
			in.markComplete(source)
		}
		if !slices.Contains(sources, o.From) {
			return
		}
		if read := (watch.Read{Object: parse(o.Object, o.Source), JSON: o.Object}); len(read.Errors) == 0 {
			in.Put(o.From, read)
		}
	})
}

// Keep stores the objects after each change, until ctx is canceled.
func (g *LastGood) Keep(ctx context.Context, in *Intake) error {
	saved := uint64(math.MaxUint64) // no version, so that the file is written at the start
	changed := func() bool {
		before := saved
		saved = in.Version()
		return saved != before
	}
	schedule := task.Loop{
		Every: goodPause, Wake: in.completed, Retry: backoff.Backoff{Initial: goodAgain, Max: goodAgain},
	}
	return g.file.Keep(ctx, schedule, changed, func() []goodObject { return g.entries(in) })
}

// entries returns what the file should hold.
func (g *LastGood) entries(in *Intake) []goodObject {
	complete := in.completeSources() // first, so that none is named whose objects are still to come
	objects, omitted := withinFile(in.good(), maxGood-len(complete)<<10)
	if len(omitted) > 0 {
		g.file.Logger.Warn("not storing the last valid policy versions of the largest namespaces; after a restart, "+
			"their invalid objects would deny the traffic that they target", "namespaces", omitted, "limit", maxGood)
		return objects
	}
	for _, source := range complete {
		objects = append(objects, goodObject{From: source + completeMark, Object: json.RawMessage("{}")})
	}
	return objects
}

// withinFile omits the namespaces with the most bytes until the others fit, so that one large namespace cannot keep the
// others from being stored.
func withinFile(all []goodObject, limit int) (_ []goodObject, omitted []string) {
	sizes := map[string]int{}
	total := framing
	for _, o := range all {
		sizes[o.namespace] += o.JSONSize()
		total += o.JSONSize()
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
