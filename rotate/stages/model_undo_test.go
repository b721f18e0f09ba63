package stages

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// This file adds the pause for failures and the undo to the model. A failure is one step of the leader that sees it.
// An undo needs a world with a source, because the production code reads the lifetime of the kept issuer.

const (
	programsFail = "programs fail"
	// modelUndoFor is longer than any history.
	modelUndoFor = 100 * 365 * 24 * time.Hour
)

// pauseForFailure takes the leader's step with a failure that begins now. It returns an error unless that pauses.
func pauseForFailure(d *document.Document, e Evidence, now time.Time) error {
	e.Notes = slices.Clone(e.Notes)
	for i := range e.Notes {
		e.Notes[i].Evidence.Failure = fmt.Sprint(now.Unix(), " a program fails")
	}
	next, _ := Next(d, td, e, now)
	if r := domain(next).Rotation; r == nil || r.Paused == nil || domain(d).Rotation.Paused != nil {
		return errNothing
	}
	*d = *next
	return nil
}

// signing returns the issuer that signs a consumer's next leaf, as in package csr. While failures hold a rotation, that
// is the predecessor, unless the request shows a leaf of the successor. Only agents name the leaf that they replace.
func (s *state) signing(d *document.Document, x int) *document.Authority {
	if r := domain(d).Rotation; r != nil && r.Held {
		if moved := x < 2 && s.live(x) && s.con[x].leaf == side(domain(d).Successor()); !moved {
			return domain(d).Predecessor()
		}
	}
	return signing(d, x)
}

func (w *world) mayUndo(s *state) bool {
	return s.commandsLeft > 0 && s.dom().Undo != nil && slices.Contains(w.commands, "undo")
}

func undo(d *document.Document, now time.Time) error { return Undo(d, td, "admin", "undo", now) }

// undoWorlds returns the models with a pause for failures or an undo.
func undoWorlds() (small, large []*world) {
	only2, holds := [numConsumers]uint8{2, 2, 2}, []string{programsFail, "resume"}
	back := []string{programsFail, "resume", "rollback"}
	return []*world{
			{name: "failures hold a rotation", start: root(), consumer: onlyC, home: only2, commands: holds, maxCommands: 1},
			{name: "an undo", start: root(), source: "parent", consumer: onlyE, home: only2, commands: []string{"undo"}, maxCommands: 1},
		}, []*world{
			{name: "failures, an agent, a rollback", start: root(), consumer: onlyE, home: only2, commands: back, maxCommands: 2},
			{name: "failures, two servers", start: root(), consumer: onlyC, commands: holds, maxCommands: 1},
			{name: "failures, an issuer", start: []string{"issuer"}, consumer: onlyC, home: only2, commands: back, maxCommands: 2},
			{name: "failures, a paused signer", start: root(), consumer: onlyC, home: only2, commands: holds, maxCommands: 1, faults: 1, kinds: "sleep"},
			{name: "failures, a migration", start: []string{"migrate 100"}, consumer: onlyC, home: only2, commands: back, maxCommands: 2},
			{name: "an undo, a client of two servers", start: root(), source: "parent", consumer: onlyC, commands: []string{"undo"}, maxCommands: 1},
			{name: "an undo, commands", start: root(), source: "parent", consumer: onlyC, home: only2, commands: []string{"undo", "abort", "rollback"}, maxCommands: 2},
			{name: "an undo, a crash", start: root(), source: "parent", consumer: onlyC, home: only2, commands: []string{"undo"}, maxCommands: 1, faults: 1, kinds: "die"},
			{name: "no undo of a compromise", start: []string{"root compromised"}, source: "parent", consumer: onlyC, home: only2, commands: []string{"undo"}, maxCommands: 1},
		}
}

// undoMutants have defects in the pause for failures, or in the undo.
func undoMutants() []mutant {
	only2 := [numConsumers]uint8{2, 2, 2}
	held := world{start: root(), consumer: onlyC, home: only2, commands: []string{programsFail, "resume"}, maxCommands: 1}
	undone := world{start: root(), source: "parent", consumer: onlyE, home: only2, reader: true, commands: []string{"undo"}, maxCommands: 1}
	stolen := undone
	stolen.start, stolen.reader = []string{"root compromised"}, false
	return []mutant{
		{"hold: resume does not repeat activate", rules{resume: func(d *document.Document, now time.Time) error {
			domain(d).Rotation.Held = false
			return Resume(d, td, "admin", now)
		}}, held},
		{"hold: the predecessor keeps signing after resume", rules{resume: func(d *document.Document, now time.Time) error {
			r := domain(d).Rotation
			defer func(held bool) { r.Held = held }(r.Held)
			return Resume(d, td, "admin", now)
		}}, held},
		{"undo: the old root signs at once", rules{undo: func(d *document.Document, now time.Time) error {
			err := undo(d, now)
			if err == nil {
				newView(d, td, Evidence{}, now).activate(domain(d))
			}
			return err
		}}, undone},
		{"undo: a compromise keeps the stolen root (D6)", rules{output: func(before, d *document.Document, now time.Time) {
			if r := domain(d).Rotation; r != nil && r.Phase == document.PhaseRetire && r.Version == d.Version {
				kept := domain(before.Clone())
				kept.KeepForUndo(now.Add(modelUndoFor))
				domain(d).Undo = kept.Undo
			}
		}}, stolen},
	}
}
