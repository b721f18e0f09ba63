package main

import (
	"context"
	"flag"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/test/simulation"
)

// These tests are here because the simulation runs this package's commands. test/simulation/README.md describes them.

const simulationDir = "../../test/simulation"

func TestSimulationChild(t *testing.T) {
	simulation.Child(t, func(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
		return execute(ctx, newCommands(), args, stdin, stdout, stderr)
	})
}

func TestSimulationSeeds(t *testing.T) {
	skipUnlessNamed(t)
	simulation.Seeds(t)
}

func TestSimulationScripts(t *testing.T) {
	skipUnlessNamed(t)
	simulation.Scripts(t, simulationDir)
}

func TestRotationsEndWhenPlanned(t *testing.T) {
	if !process.Full() {
		t.Skip("takes minutes; set CHANCERY_FULL=1")
	}
	simulation.Plans(t, 12)
}

// skipUnlessNamed keeps a plain `go test` of this package far from Go's default timeout.
func skipUnlessNamed(t *testing.T) {
	t.Helper()
	if flag.Lookup("test.run").Value.String() == "" {
		t.Skip("takes minutes; select it with -run Simulation")
	}
}

// notSimulated has the commands that use a server and are no operation of the simulation, besides the lists.
var notSimulated = map[string]string{
	"backup":              "is another name of `state export`",
	"bootstrap init":      "needs a Kubernetes API server",
	"config reload":       "does what the operation `reload` does",
	"mesh external":       "only reads",
	"policy convert":      "only reads",
	"spire share":         "changes SPIRE, and not the CA",
	"trust prune-bundles": "changes the caBundles of a cluster, and not the CA",
}

func TestSimulationRunsEveryCommand(t *testing.T) {
	var ran []string
	for _, name := range []string{"every-command", "every-fleet-command", "daily-work", "fixed/stolen-replica", "skips"} {
		ran = append(ran, simulation.Replay(t, simulationDir+"/testdata/"+name+".sim").Commands...)
	}
	walk(newRoot(), func(cmd *cobra.Command) {
		name := commandName(cmd)
		onlyReads := slices.Contains(unannounced, name) || strings.HasSuffix(name, " list") || name == "ui"
		if usesServer(cmd) && !onlyReads && notSimulated[name] == "" && !slices.Contains(ran, name) {
			t.Errorf("`%s` may change a CA, so it needs an operation in test/simulation, and a step in "+
				"every-command.sim", name)
		}
	})
}
