package client

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
)

// maxLogs limits how many issuance logs are tracked.
const maxLogs = 100

// logs are the last checkpoints of issuance logs, by origin.
type logs map[string]*Checkpoint

// Witness remembers the checkpoints and the high-water mark that servers have sent. With them, the agent detects a
// rewritten issuance log, and a server a rolled-back store. It is safe for concurrent use.
type Witness struct {
	logger          *slog.Logger
	inconsistencies *prometheus.CounterVec // by kind

	mu          sync.Mutex               // guards the rest
	checkpoints logs                     // the latest seen of each issuance log
	mark        *chanceryv1.DocumentMark // the highest high-water mark that a server has sent
	era         context.Context          // in which the last stream began; see PinnedTrust.currentEra
}

// enterEra reports whether an era is another than the last, because the bundle key was overruled. It then forgets what
// servers have sent, since a thief may have raised the versions beyond any real one.
func (w *Witness) enterEra(era context.Context) (isNew bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.era == era {
		return false
	}
	w.era = era
	w.mark = nil
	w.checkpoints = nil
	return true
}

// seen returns a snapshot of the known checkpoints. The response to a call that starts now must not be older. Responses
// to calls in progress may be, because they can arrive out of order.
func (w *Witness) seen() logs {
	w.mu.Lock()
	defer w.mu.Unlock()
	known := make(logs, len(w.checkpoints))
	maps.Copy(known, w.checkpoints)
	return known
}

// seeCheckpoints records the latest checkpoint of each log. A checkpoint that contradicts an earlier one raises an
// alarm, because the log was rewritten or shows split views; the earlier one is kept as evidence.
//
// known is the snapshot that seen returned before the call to the server, and is updated. The first text is from the
// server's own log and must not be older than its entry in known. Those of other servers' logs may lag.
func (w *Witness) seeCheckpoints(texts []string, known logs) {
	if len(texts) > maxLogs {
		w.alarm("malformed", "the server has too many issuance logs to track", "logs", len(texts), "kept", maxLogs)
		texts = texts[:maxLogs]
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, text := range texts {
		next, err := ParseCheckpoint(text)
		if err != nil {
			w.alarm("malformed", "cannot parse an issuance log checkpoint", "reason", err.Error())
			continue
		}
		last := w.checkpoints[next.Origin]
		if last == nil && len(w.checkpoints) >= maxLogs {
			w.alarm("malformed", "the server has too many issuance logs to track", "log", next.Origin, "kept", maxLogs)
			continue
		}
		before := known[next.Origin]
		if w.isContradicted(next, before, i == 0) || w.isContradicted(next, last, false) {
			continue
		}
		if before == nil || next.Size >= before.Size {
			known[next.Origin] = next
		}
		if last != nil && next.Size < last.Size { // arrived out of order
			continue
		}
		w.checkpoints = collect.Put(w.checkpoints, next.Origin, next)
	}
}

// isContradicted reports whether next contradicts seen, which may be nil, and raises an alarm if so. If later is set,
// next is known to be the later one, so a smaller size is a contradiction too.
func (w *Witness) isContradicted(next, seen *Checkpoint, later bool) bool {
	if seen == nil {
		return false
	}
	kind, why := seen.Contradicts(next, later)
	if kind != "" {
		w.alarm(kind, "issuance log checkpoint contradicts an earlier one; verify the log with the earlier checkpoint",
			"log", next.Origin, "reason", why, "earlier", seen.Text, "later", next.Text)
	}
	return kind != ""
}

// alarm counts an inconsistency of the given kind and logs it as an error.
func (w *Witness) alarm(kind, message string, args ...any) {
	w.inconsistencies.WithLabelValues(kind).Inc()
	w.logger.Error(message, args...)
}

// Checkpoints returns the latest signed checkpoint of each issuance log, sorted by origin. They are input for `chancery
// log verify --checkpoint`.
func (w *Witness) Checkpoints() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var out []string
	for _, k := range w.checkpoints {
		out = append(out, k.Text)
	}
	slices.Sort(out)
	return out
}

// highestMark returns the highest high-water mark from any server, or nil.
func (w *Witness) highestMark() *chanceryv1.DocumentMark {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mark
}

// seeMark keeps a high-water mark if it is the highest so far. The agent presents it to other servers, so that they can
// detect a rolled-back store. Only its version is interpreted here.
func (w *Witness) seeMark(m *chanceryv1.DocumentMark) {
	if len(m.GetMac()) > syncwire.MaxMarkMAC {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if m.GetVersion() > w.mark.GetVersion() {
		w.mark = &chanceryv1.DocumentMark{Version: m.GetVersion(), Mac: m.GetMac(), Tainted: m.GetTainted()}
	}
}
