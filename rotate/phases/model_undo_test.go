package phases

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// This file adds the pause for failures and the undo to the model. A failure is one step of the leader that sees it.
// An undo needs a model with a source, because the production code reads the lifetime of the kept issuer.

const (
	programsFail = "programs fail"
	// modelUndoFor is longer than any history.
	modelUndoFor = 100 * 365 * 24 * time.Hour
)

// pauseForFailure takes the leader's step with a failure that begins now. It returns an error unless that pauses.
func pauseForFailure(d *document.Document, e Evidence, now time.Time) error {
	e.StatusRecords = slices.Clone(e.StatusRecords)
	for i := range e.StatusRecords {
		e.StatusRecords[i].Evidence.Failure = fmt.Sprint(now.Unix(), " a program fails")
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
		if moved := x < 2 && s.live(x) && s.con[x].leaf == side(domain(d).Succession().Successor()); !moved {
			return domain(d).Succession().Predecessor()
		}
	}
	return signing(d, x)
}

func (w *model) mayUndo(s *state) bool {
	return s.commandsLeft > 0 && s.dom().Undo != nil && slices.Contains(w.commands, "undo")
}

func undo(d *document.Document, now time.Time) error { return Undo(d, td, "admin", "undo", now) }

// undoModels returns the models with a pause for failures or an undo.
func undoModels() (small, large []*model) {
	only2 := [numConsumers]uint8{2, 2, 2}
	both := [numConsumers]uint8{}
	held := func(name, start string, who [numConsumers]bool, home [numConsumers]uint8, more ...string) *model {
		return &model{
			name: name, start: []string{start}, consumer: who, home: home, maxCommands: int8(1 + len(more)),
			commands: append(more, programsFail, "resume"),
		}
	}
	undone := func(name, start string, who [numConsumers]bool, home [numConsumers]uint8, more ...string) *model {
		return &model{
			name: name, start: []string{start}, consumer: who, home: home, maxCommands: int8(1 + min(1, len(more))),
			commands: append(more, "undo"), source: "parent",
		}
	}
	with := func(fault string, w *model) *model {
		w.faults = 1
		w.kinds = fault
		return w
	}
	small = []*model{held("failures hold a rotation", "root", onlyC, only2), undone("an undo", "root", onlyE, only2)}
	return small, []*model{
		held("failures, an agent, a rollback", "root", onlyE, only2, "rollback"),
		held("failures, two servers", "root", onlyC, both),
		held("failures, an issuer", "issuer", onlyC, only2, "rollback"),
		held("failures, a migration", "migrate 100", onlyC, only2, "rollback"),
		with("sleep", held("failures, a paused signer", "root", onlyC, only2)),
		undone("an undo, a client of two servers", "root", onlyC, both),
		undone("an undo, commands", "root", onlyC, only2, "abort", "rollback"),
		undone("no undo of a compromise", "root compromised", onlyC, only2),
		with("die", undone("an undo, a crash", "root", onlyC, only2)),
	}
}

// undoMutants have defects in the pause for failures, or in the undo.
func undoMutants() []mutant {
	small, _ := undoModels()
	held := *small[0]
	undone := *small[1]
	stolen := *small[1]
	undone.reader = true
	stolen.start = []string{"root compromised"}
	return []mutant{
		{"hold: resume does not repeat activate", rules{resume: func(d *document.Document, now time.Time) error {
			domain(d).Rotation.Held = false
			return Resume(d, td, "admin", now)
		}}, held},
		{"hold: resume does not end it", rules{resume: func(d *document.Document, now time.Time) error {
			r := domain(d).Rotation
			defer func(held bool) { r.Held = held }(r.Held)
			return Resume(d, td, "admin", now)
		}}, held},
		{"undo: the old root signs at once", rules{undo: func(d *document.Document, now time.Time) error {
			err := undo(d, now)
			if err == nil {
				newTransition(newPhaseInput(d, td, Evidence{}, now)).activate(domain(d))
			}
			return err
		}}, undone},
		{"undo: a stolen root is kept (D6)", rules{output: func(before, d *document.Document, now time.Time) {
			if r := domain(d).Rotation; r != nil && r.Phase == document.PhaseRetire && r.Version == d.Version {
				kept := domain(before.Clone())
				kept.KeepForUndo(now.Add(modelUndoFor))
				domain(d).Undo = kept.Undo
			}
		}}, stolen},
	}
}
