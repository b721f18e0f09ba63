package phases

import (
	"fmt"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

var (
	onlyE         = [numConsumers]bool{0: true}
	onlyC         = [numConsumers]bool{2: true}
	eAndC         = [numConsumers]bool{0: true, 2: true}
	eAndF         = [numConsumers]bool{0: true, 1: true}
	adminCommands = []string{"abort", "rollback", "pause", "resume"}
	overrides     = []string{"override replicas", "override consumers", "override readers", "override stragglers"}
)

func root() []string { return []string{"root"} }

// models returns the models that are explored exhaustively. Only `make test-full` explores the large ones.
func models() (small, large []*model) {
	only2 := [numConsumers]uint8{2, 2, 2} // all consumers use only b
	small = []*model{
		{name: "an issuer, a client", start: []string{"issuer"}, consumer: onlyC},
		{name: "an agent of two servers", start: root(), consumer: onlyE},
		{name: "a compromised issuer, commands", start: []string{"issuer compromised"}, consumer: onlyC, home: only2, commands: adminCommands, maxCommands: 2},
		{name: "an agent, a crash", start: root(), consumer: onlyE, home: only2, faults: 1, kinds: "die"},
		{name: "a deleted pod", start: root(), consumer: onlyC, home: only2, faults: 1, kinds: "delete"},
		{name: "a clean restart", start: root(), consumer: onlyE, home: only2, faults: 1, kinds: "stop"},
		{name: "overrides", start: root(), consumer: onlyC, home: only2, commands: overrides, maxCommands: 2},
		{name: "a migration, an agent", start: []string{"migrate 0"}, consumer: onlyE, home: only2, commands: []string{"issue e", "issue 100"}, maxCommands: 1},
		{name: "a migration that is rolled back", start: []string{"migrate 0"}, consumer: onlyC, home: only2, commands: []string{"issue c", "issue 100", "rollback", "abort"}, maxCommands: 2},
		{name: "a proxy that rejects the new root", start: root(), consumer: onlyE, home: only2, unfit: onlyE},
		{name: "a partial rotation", start: []string{"root from x"}, consumer: onlyC, home: only2, commands: []string{"issue c", "issue 100", "rollback", "abort"}, maxCommands: 2},
	}
	return small, []*model{
		{name: "a proxy that rejects the new root, two servers", start: root(), consumer: onlyE, unfit: onlyE},
		{name: "a proxy that rejects the new root, a crash", start: root(), consumer: onlyE, home: only2, unfit: onlyE, faults: 1, kinds: "die"},
		{name: "a client, a reader", start: root(), consumer: onlyC, reader: true},
		{name: "a compromised root, commands", start: []string{"root compromised"}, consumer: onlyC, commands: adminCommands, maxCommands: 2},
		{name: "commands", start: root(), consumer: onlyC, commands: adminCommands, maxCommands: 2},
		{name: "an issuer, commands, a crash", start: []string{"issuer"}, consumer: onlyC, home: only2, commands: adminCommands, maxCommands: 2, faults: 1, kinds: "die"},
		{name: "a client, a paused signer", start: root(), consumer: onlyC, faults: 1, kinds: "sleep"},
		{name: "a client, two faults", start: root(), consumer: onlyC, home: only2, faults: 2, kinds: "die sleep"},
		{name: "an issuer, a crash", start: []string{"issuer"}, consumer: onlyC, faults: 1, kinds: "die sleep"},
		{name: "an agent, a client", start: root(), consumer: eAndC, home: [numConsumers]uint8{0: 2}},
		{name: "an agent loses its table", start: root(), consumer: onlyE, home: only2, faults: 1, kinds: "forget"},
		{name: "a leader that sees stale records, a crash", start: root(), consumer: onlyC, home: only2, faults: 1, kinds: "die", staleRecords: true},
		{name: "a clean restart, a crash, a deleted pod", start: root(), consumer: onlyC, home: only2, faults: 2, kinds: "stop die delete"},
		{name: "both servers lag", start: root(), consumer: onlyC, lag: true},
		{name: "longer leaves", start: root(), consumer: onlyC, life: 2},
		{name: "a migration, an agent, a client", start: []string{"migrate c"}, consumer: eAndC, home: only2, commands: []string{"issue 100"}},
		{name: "a migration, a reader", start: []string{"migrate 0"}, consumer: onlyC, home: only2, reader: true, commands: []string{"issue 100"}},
		{name: "a migration, commands", start: []string{"migrate 0"}, consumer: onlyC, home: only2, commands: []string{"issue c", "issue 100", "rollback", "pause", "resume"}, maxCommands: 2},
		{name: "a migration, a crash", start: []string{"migrate 100"}, consumer: onlyC, home: only2, commands: []string{"rollback"}, maxCommands: 1, faults: 1, kinds: "die"},
		{name: "a migration, a paused signer", start: []string{"migrate 100"}, consumer: onlyC, home: only2, commands: []string{"rollback"}, maxCommands: 1, faults: 1, kinds: "sleep"},
		{name: "two agents, one of each server", start: root(), consumer: eAndF, home: [numConsumers]uint8{2, 1}},
	}
}

// In no reachable state does a peer reject a certificate in use (invariants 4 to 7), or a tainted authority become
// active (D6). From every state, the rotation finishes once faults stop.
func TestD2D4Exploration(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	all, large := models()
	more, moreLarge := sourceModels()
	undos, largeUndos := undoModels()
	polling, largePolling := pollingModels()
	if all = slices.Concat(all, more, undos, polling); process.Full() {
		all = slices.Concat(all, large, moreLarge, largeUndos, largePolling)
	}
	sum := 0
	for _, w := range all {
		t.Run(w.name, func(t *testing.T) {
			o := w.explore(maxStates, true)
			sum += o.states
			fmt.Printf("%-48s %7d states\n", w.name, o.states)
			if o.violation != "" {
				t.Errorf("%s\n%s", o.violation, o.path)
			} else if !o.exhaustive {
				t.Errorf("more than %d states", maxStates)
			}
		})
	}
	fmt.Printf("explored %d states\n", sum)
}

const maxStates = 250_000
