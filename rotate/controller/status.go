package controller

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
)

// This file reports the state of rotations: to admins, in the log and as metrics.

// Status returns the state of rotations, with the failure of this replica's last step.
func (m *Manager) Status() planner.Status {
	s := m.Planner.Status()
	if err := m.stepFailure.Err(); err != nil {
		s.Failure = err.Error()
	}
	return s
}

// logState is what Run has already logged, so that it logs each event once.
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

// logChanges logs and counts what has changed since the last pass. It runs on every replica.
func (m *Manager) logChanges(doc *document.Document, now time.Time) {
	state := doc.Of(m.config.Domain)
	if state == nil {
		return
	}
	log := m.config.Logger
	w := &m.logged
	finished := map[string]bool{}
	for _, p := range slices.Backward(state.Past) {
		finished[p.ID] = true
		if !w.finished[p.ID] {
			m.finished.WithLabelValues(string(p.Kind), p.Outcome).Inc()
			log.Info("rotation finished",
				"rotation", p.ID, "kind", string(p.Kind), "outcome", p.Outcome,
				"took", p.Ended.Sub(p.Started).Truncate(time.Second).String())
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
func (m *Manager) logPassedGates(gates []phases.Gate, r *document.Rotation, now time.Time) {
	w := &m.logged
	if w.id != r.ID || w.phase != r.Phase {
		return
	}
	for _, g := range gates {
		last, logged := w.gateLoggedAt[g.Name]
		loggedRecently := logged && now.Sub(last) < warnEvery
		if g.Passed && !w.gatePassed[g.Name] && !loggedRecently {
			w.gateLoggedAt[g.Name] = now
			m.config.Logger.Info("rotation gate passed",
				"rotation", r.ID, "phase", string(r.Phase), "gate", g.Name, "overridden", g.Overridden, "have", g.Have,
				"want", g.Want)
		}
		w.gatePassed[g.Name] = g.Passed
	}
}

// warnEvery is the minimum interval between repetitions of a log message.
const warnEvery = time.Hour

// warnIfStalled logs what a rotation is waiting for, once per warnEvery in the same phase. It runs on the leader.
func (m *Manager) warnIfStalled(doc *document.Document, now time.Time) {
	r := doc.Rotating(m.config.Domain)
	w := &m.logged
	if r == nil || now.Sub(w.lastWarning) < warnEvery {
		return
	}
	w.lastWarning = now
	if r.Paused != nil {
		m.config.Logger.Warn("rotation is paused",
			"rotation", r.ID, "phase", string(r.Phase), "by", r.PausedBy, "since", r.Paused.UTC())
		return
	}
	var waits []string
	for _, g := range phases.Gates(doc, m.config.Domain, m.CurrentEvidence(r, now), now) {
		if !g.Passed {
			waits = append(waits, fmt.Sprintf("%s: %s", g.Name, strings.Join(g.Waiting, "; ")))
		}
	}
	m.config.Logger.Warn("rotation is waiting",
		"rotation", r.ID, "phase", string(r.Phase), "since", r.Since.UTC(), "waits_for", waits)
}

// logFilesHint logs a change that the plugged-in files need. It repeats the same text once per warnEvery.
func (m *Manager) logFilesHint(text string) {
	w := &m.logged
	now := time.Now()
	if text == "" || (text == w.hint && now.Sub(w.hintAt) < warnEvery) {
		return
	}
	w.hint = text
	w.hintAt = now
	m.config.Logger.Warn("the issuer files are in use but need a change", "reason", text)
}

// collector exports the state of rotations as metrics. It does no I/O.
type collector struct{ m *Manager }

var (
	phaseDesc = prometheus.NewDesc("chancery_ca_rotation_phase",
		"1 for the current phase of the rotation; absent if none is in progress.",
		[]string{"kind", "reason", "phase"}, nil)
	sinceDesc = prometheus.NewDesc("chancery_ca_rotation_phase_seconds",
		"Time spent in the rotation's current phase; absent if none is in progress.", nil, nil)
	gateDesc = prometheus.NewDesc("chancery_ca_rotation_gate_passed",
		"1 if a gate of the rotation's phase has passed, else 0.", []string{"gate"}, nil)
	missingDesc = prometheus.NewDesc("chancery_ca_rotation_gate_missing",
		"Number of replicas or consumers that a gate is waiting for.", []string{"gate"}, nil)
	pauseDesc = prometheus.NewDesc("chancery_ca_rotation_paused",
		"1 if the rotation is paused, else 0; absent if none is in progress.", nil, nil)
	failingDesc = prometheus.NewDesc("chancery_ca_rotation_failing",
		"1 if this server is the leader and its last rotation step failed, else 0.", nil, nil)
)

// Describe implements prometheus.Collector.
func (c collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{phaseDesc, sinceDesc, gateDesc, missingDesc, pauseDesc, failingDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	send := func(d *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	s := c.m.Status()
	send(failingDesc, process.Truth(s.Failure != ""))
	r := s.Rotation
	if r == nil {
		return
	}
	send(phaseDesc, 1, string(r.Kind), string(r.Reason), string(r.Phase))
	send(sinceDesc, time.Since(r.Since).Seconds())
	send(pauseDesc, process.Truth(r.Paused != nil))
	for _, g := range s.Gates {
		send(gateDesc, process.Truth(g.Passed), g.Name)
		if g.Want > 0 {
			send(missingDesc, float64(g.Want-min(g.Have, g.Want)), g.Name)
		}
	}
}
