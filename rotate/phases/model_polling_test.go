package phases

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// This file adds a program that polls its files to the model. It is of agent e, and as slow as the floor allows.

// keepLoaded lets the program present its leaf for the floor, because that leaf is about to be replaced.
func (w *model) keepLoaded(s *state, x int) {
	if c := &s.con[x]; w.polls && x == 0 {
		c.loaded[c.leaf] = min(c.until, s.now+floor)
	}
}

func (s *state) checkLoaded() string {
	for side, until := range s.con[0].loaded {
		if until > s.now && accepts(s.doc)&(1<<side) == 0 {
			return fmt.Sprintf("invariant 5: the program of e has not read its files, and presents a leaf of %s",
				issuerIDs[side])
		}
	}
	return ""
}

func (w *model) countFiles(s *state, i int, n *statusrecord.Record) {
	n.Evidence.Files = wait.FilesNone
	if !w.polls || !s.srv[i].entries[0][0].known {
		return
	}
	n.Evidence.Files = wait.FilesPresent
	lags := slices.ContainsFunc(n.Evidence.Behind, func(b statusrecord.Behind) bool { return b.Consumer == hash(0, 0) })
	if lags && len(n.Evidence.Goal.Leave) > 0 {
		n.Evidence.Files += " " + wait.FilesPending + " " + wait.FilesOld
	}
}

// pollingModel has leaves that outlast the gate, so that their expiry cannot hide a wait that is too short.
func pollingModel(name, start string) *model {
	return &model{
		name: name, start: []string{start}, consumer: onlyE, home: [numConsumers]uint8{1}, polls: true, life: floor + 2,
		prompt: true,
	}
}

func pollingModels() (small, large []*model) {
	back := pollingModel("a polling program, a rollback", "root")
	back.commands = []string{"rollback"}
	back.maxCommands = 1
	return []*model{pollingModel("a polling program", "root")},
		[]*model{back, pollingModel("a polling program, a migration", "migrate 100")}
}

func pollingMutants() []mutant {
	w := *pollingModel("", "root")
	hidePending := func(_ *document.Document, e *Evidence, _ time.Time) {
		for i := range e.StatusRecords {
			e.StatusRecords[i].Evidence.Files = wait.FilesPresent
		}
	}
	return []mutant{
		{"reissue does not wait for readers", without(document.PhaseReissue, GateReaders), w},
		{"readers of files count from when the phase begins", rules{input: hidePending}, w},
	}
}
