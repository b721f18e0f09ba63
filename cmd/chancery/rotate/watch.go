package rotate

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	pollInterval = time.Second
	// retryTimeout is how long a watch retries a server that does not respond, such as during a restart.
	retryTimeout = 5 * time.Minute
	// listingRest spaces the listings of consumers, which are costly. Within a phase, a watch reuses a listing for this
	// many times as long as it took: 10 s for one that took 0.5 s.
	listingRest = 20
)

// watch polls a rotation until it finishes.
func (c *Caller) watch(ctx context.Context, out io.Writer) error {
	w := &watcher{name: c.name, format: c.format, out: out, screen: screenOf(out)}
	w.consumers = func() *assuranceJSON { return c.fetchAssurance(ctx) }
	ticker := time.Tick(pollInterval)
	var failing time.Time // when the server stopped responding; zero while it responds
	var listed listing
	helmUpgrade := c.helmUpgrade(ctx)
	var listedFor, listAgain time.Time // when the listing's phase began, and when to list again
	for first := true; ; first = false {
		r, err := c.status(ctx)
		switch {
		case err == nil:
			failing = time.Time{}
			since := r.GetRotation().GetSince().AsTime()
			if now := time.Now(); !since.Equal(listedFor) || now.After(listAgain) {
				listed = c.withConsumers(ctx, r).listed
				listedFor = since
				listAgain = now.Add(listingRest * time.Since(now))
			}
			s := statusWith(r, listed)
			s.helmUpgrade = helmUpgrade
			if finished, err := w.show(s); finished || err != nil {
				return err
			}
		case ctx.Err() != nil:
			return ctx.Err()
		case first: // retry only a server that has answered before
			return err
		default:
			if failing.IsZero() {
				failing = time.Now()
			}
			if time.Since(failing) > retryTimeout {
				return err
			}
			if err := w.showRetry(err); err != nil {
				return err
			}
		}
		if !clock.Await(ctx, ticker) {
			return ctx.Err()
		}
	}
}

// watcher prints the progress of one rotation.
type watcher struct {
	name   string // of the command
	format string
	out    io.Writer
	screen *screen // nil unless out is a terminal
	id     string  // of the rotation being watched

	last     string // the previous output, without its longest wait
	lastWait string // the key of the longest wait that was printed last

	consumers func() *assuranceJSON // may be nil
}

// show prints a status and reports whether the rotation has finished. If so, the error reflects its outcome.
func (w *watcher) show(s statusJSON) (finished bool, err error) {
	if w.id == "" && s.Rotation != nil {
		w.id = s.Rotation.ID
	}
	if s.Rotation != nil && s.Rotation.ID == w.id {
		return false, w.showProgress(&s)
	}
	// The watched rotation has finished. If none was in progress at the start, report the last one.
	var x *rotationJSON
	if i := slices.IndexFunc(s.Past, func(past rotationJSON) bool { return w.id == "" || past.ID == w.id }); i >= 0 {
		x = &s.Past[i]
	}
	if x != nil && x.Kind == "root" && w.consumers != nil {
		s.Consumers = w.consumers()
	}
	if err := w.showOutcome(&s, x); err != nil {
		return true, err
	}
	switch {
	case x == nil && w.id != "":
		return true, fmt.Errorf("%s status: rotation %s finished too long ago for the server to know its outcome",
			w.name, w.id)
	case x != nil && x.Outcome != document.OutcomeDone:
		return true, cli.Exitf(2, "%s status: %s %s was %s", w.name, kindOf(x), x.ID, process.Printable(x.Outcome))
	}
	return true, nil
}

// showProgress prints a rotation that is in progress.
func (w *watcher) showProgress(s *statusJSON) error {
	switch {
	case w.format == "json":
		return w.printJSON(s)
	case w.screen != nil:
		return w.screen.draw(progress(s, w.screen))
	}
	line := progressLine(s)
	longest, key := longestWait(s)
	if key == "" || key == w.lastWait {
		return w.printLine(s.Time, line)
	}
	err := w.printLine(s.Time, line+"; "+longest)
	w.last = line
	w.lastWait = key
	return err
}

// showOutcome prints the outcome of rotation x, which is nil if none is known.
func (w *watcher) showOutcome(s *statusJSON, x *rotationJSON) error {
	var l lines
	switch {
	case w.format == "json":
		return w.printJSON(s)
	case x == nil && w.id == "":
		l.add("No rotation is in progress.")
	case x != nil:
		l.add("%s", pastLine(x))
		l = append(l, skipped(x)...)
		l = append(l, nextSteps(s, x)...)
		if s.Consumers != nil {
			l = append(l, s.Consumers.unverified(x)...)
		}
	}
	if w.screen != nil {
		if err := w.screen.draw(nil); err != nil { // erase the table, so that the outcome is printed in full
			return err
		}
	}
	return l.print(w.out)
}

// showRetry reports that the server did not respond.
func (w *watcher) showRetry(cause error) error {
	line := process.Printable(fmt.Sprintf("no response; retrying: %v", cause))
	switch {
	case w.format == "json":
		return nil
	case w.screen != nil:
		below := w.screen.drawn
		err := w.screen.draw(append(slices.Clip(below), line))
		w.screen.drawn = below // otherwise each retry would add a line
		return err
	}
	return w.printLine(time.Now(), line)
}

// printLine prints a line unless it repeats the previous one.
func (w *watcher) printLine(at time.Time, line string) error {
	if line == w.last {
		return nil
	}
	w.last = line
	_, err := fmt.Fprintf(w.out, "%s  %s\n", text.Time(at), line)
	return err
}

// printJSON prints a status as one line of JSON, unless only its times have changed.
func (w *watcher) printJSON(s *statusJSON) error {
	without := *s
	without.Time = time.Time{}
	if s.Rotation != nil {
		r := *s.Rotation
		// These move with the clock.
		r.Latest = nil
		r.Expected = time.Time{}
		r.Waits = r.waitsIn(r.Phase, "")
		without.Rotation = &r
	}
	key, err := json.Marshal(without)
	if err != nil || string(key) == w.last {
		return err
	}
	w.last = string(key)
	return json.NewEncoder(w.out).Encode(s)
}
