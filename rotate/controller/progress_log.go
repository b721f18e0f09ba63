package controller

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
)

// warnEvery is the minimum interval between repetitions of a log message.
const warnEvery = time.Hour

// progressLog logs the progress of rotations, each event once, and counts those that finish. Only Manager.Run uses it.
type progressLog struct {
	config  *Config
	planner *planner.Planner

	logged   logState
	finished *prometheus.CounterVec
}

func newProgressLog(c *Config, pl *planner.Planner) *progressLog {
	p := &progressLog{config: c, planner: pl}
	p.finished = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "chancery_ca_rotations_ended_total",
		Help: "Root and issuer rotations that finished since the server started, by kind and outcome.",
	}, []string{"kind", "outcome"})
	p.logged.init(c.Authority.Document(), c.Domain)
	return p
}

// logChanges logs and counts what has changed since the last pass. It runs on every replica.
func (p *progressLog) logChanges(doc *document.Document, now time.Time) {
	state := doc.Of(p.config.Domain)
	if state == nil {
		return
	}
	log := p.config.Logger
	w := &p.logged
	finished := map[string]bool{}
	for _, past := range slices.Backward(state.Past) {
		finished[past.ID] = true
		if !w.finished[past.ID] {
			p.finished.WithLabelValues(string(past.Kind), past.Outcome).Inc()
			log.Info("rotation finished",
				"rotation", past.ID, "kind", string(past.Kind), "outcome", past.Outcome,
				"took", past.Ended.Sub(past.Started).Truncate(time.Second).String())
		}
	}
	w.finished = finished
	r := state.Rotation
	if r == nil {
		w.id = ""
		return
	}
	if r.ID != w.id || r.Phase != w.phase || r.Back != w.back {
		w.id = r.ID
		w.phase = r.Phase
		w.back = r.Back
		w.lastWarning = now
		w.gatePassed = map[string]bool{}
		w.gateLoggedAt = map[string]time.Time{}
		log.Info("rotation entered a new phase",
			"rotation", r.ID, "kind", string(r.Kind), "reason", string(r.Reason), "phase", string(r.Phase),
			"back", r.Back, "from", cmp.Or(r.FromRoot, r.FromIssuer), "to", cmp.Or(r.ToRoot, r.ToIssuer),
			"generation", state.Generation)
	}
	if paused := r.Paused != nil; paused != w.paused {
		w.paused = paused
		log.Info("rotation paused or resumed", "rotation", r.ID, "paused", paused, "by", r.PausedBy)
	}
}

// logPassedGates logs the gates that have passed since the last pass. A gate that flaps, as consumers come and go, is
// logged once per warnEvery. It runs on the leader.
func (p *progressLog) logPassedGates(gates []phases.Gate, r *document.Rotation, now time.Time) {
	w := &p.logged
	if w.id != r.ID || w.phase != r.Phase {
		return
	}
	for _, g := range gates {
		last, logged := w.gateLoggedAt[g.Name]
		loggedRecently := logged && now.Sub(last) < warnEvery
		if g.Passed && !w.gatePassed[g.Name] && !loggedRecently {
			w.gateLoggedAt[g.Name] = now
			p.config.Logger.Info("rotation gate passed",
				"rotation", r.ID, "phase", string(r.Phase), "gate", g.Name, "overridden", g.Overridden, "have", g.Have,
				"want", g.Want)
		}
		w.gatePassed[g.Name] = g.Passed
	}
}

// warnIfStalled logs what a rotation is waiting for, once per warnEvery in the same phase. It runs on the leader.
func (p *progressLog) warnIfStalled(doc *document.Document, now time.Time) {
	r := doc.Rotating(p.config.Domain)
	w := &p.logged
	if r == nil || now.Sub(w.lastWarning) < warnEvery {
		return
	}
	w.lastWarning = now
	if r.Paused != nil {
		p.config.Logger.Warn("rotation is paused",
			"rotation", r.ID, "phase", string(r.Phase), "by", r.PausedBy, "since", r.Paused.UTC())
		return
	}
	var waits []string
	for _, g := range phases.Gates(doc, p.config.Domain, p.planner.Gatherer.CurrentEvidence(r, now), now) {
		if !g.Passed {
			waits = append(waits, fmt.Sprintf("%s: %s", g.Name, strings.Join(g.Waiting, "; ")))
		}
	}
	p.config.Logger.Warn("rotation is waiting",
		"rotation", r.ID, "phase", string(r.Phase), "since", r.Since.UTC(), "waits_for", waits)
}

// logFilesHint logs a change that the plugged-in files need. It repeats the same text once per warnEvery.
func (p *progressLog) logFilesHint(text string) {
	w := &p.logged
	now := time.Now()
	if text == "" || (text == w.hint && now.Sub(w.hintAt) < warnEvery) {
		return
	}
	w.hint = text
	w.hintAt = now
	p.config.Logger.Warn("the issuer files are in use but need a change", "reason", text)
}

// logState is what a progressLog has already logged, so that it logs each event once.
type logState struct {
	// id, phase, paused and back describe the rotation as it was last logged.
	id           string
	phase        document.Phase
	paused       bool
	back         bool
	gatePassed   map[string]bool      // each gate's state in the last pass
	gateLoggedAt map[string]time.Time // when each gate was last logged as passed
	lastWarning  time.Time            // or the start of the phase, if there was none
	finished     map[string]bool      // IDs of finished rotations
	hint         string               // the last text that logFilesHint logged
	hintAt       time.Time
}

// init treats the rotations that have already finished as logged.
func (w *logState) init(doc *document.Document, td trust.Domain) {
	w.finished = map[string]bool{}
	if state := doc.Of(td); state != nil {
		for _, p := range state.Past {
			w.finished[p.ID] = true
		}
	}
}
