package rotate

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/rotate/phases"
)

// page returns the manual's pages on rotation as one text.
func page(t *testing.T) string {
	t.Helper()
	var text strings.Builder
	for _, path := range []string{
		"../../../docs/operate/rotation.md",
		"../../../docs/move-in/existing-ca.md",
	} {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		text.Write(data)
	}
	return text.String()
}

// packageComment returns the text of doc.go on one line.
func packageComment(t *testing.T) string {
	t.Helper()
	data, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(strings.Fields(strings.ReplaceAll(string(data), "\n//", " ")), " ")
}

// TestD3GatesAreDocumented checks that the manual has a row for each gate, including the minimum wait
// for readers, and that the package comment quotes the risk of each override as rotate/phases states it.
func TestD3GatesAreDocumented(t *testing.T) {
	text, comment := page(t), packageComment(t)
	gates := []string{
		phases.GateSuccessor, phases.GateReplicas, phases.GateConsumers, phases.GateReaders, phases.GateStragglers,
		phases.GateWait, phases.GateFiles, phases.GateIssuers, phases.GateRestarts, phases.GateSPIRE,
		phases.GateVerifiers, phases.GateSiblings, phases.GateSecrets,
	}
	overridable := 0
	for _, g := range gates {
		if !strings.Contains(text, "\n| `"+g+"` | ") {
			t.Errorf("there is no row for gate %s", g)
		}
		for _, p := range []document.Phase{document.PhasePrepare, document.PhaseDistribute, document.PhaseActivate, document.PhaseReissue, document.PhaseRetire} {
			if !strings.Contains(text, "\n| "+string(p)+" | ") {
				t.Errorf("there is no row for phase %s", p)
			}
			risk := phases.Risk(p, g)
			if risk == "" {
				continue
			}
			overridable++
			if !strings.Contains(comment, fmt.Sprintf("- `%s` in %s: %s.", g, p, risk)) {
				t.Errorf("doc.go does not say of an override of %s in %s: %s", g, p, risk)
			}
		}
	}
	if overridable < 8 {
		t.Errorf("only %d overrides were seen", overridable)
	}
}

// TestFieldsAreDocumented checks that the package comment, to which the manual links, lists every field of -o json.
func TestFieldsAreDocumented(t *testing.T) {
	_, section, _ := strings.Cut(packageComment(t), " # JSON ")
	for _, v := range []any{statusJSON{}, rotationJSON{}, gateJSON{}, overrideJSON{}, planJSON{}, phaseJSON{},
		laggingJSON{}, laggardJSON{}, wait.Wait{}} {
		for f := range reflect.TypeOf(v).Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if f.IsExported() && name != "-" && !strings.Contains(section, "`"+name+"`") && !strings.Contains(section, "."+name+"`") {
				t.Errorf("field %s of %T is not there", name, v)
			}
		}
	}
}

// TestCommandsOfTheDocs checks that the manual shows every subcommand, and only commands and flags that
// exist.
func TestCommandsOfTheDocs(t *testing.T) {
	seen := map[string]bool{}
	for _, line := range regexp.MustCompile("chancery (rotate [^`#\n]*)").FindAllStringSubmatch(page(t), -1) {
		words := regexp.MustCompile(`"[^"]*"|\S+`).FindAllString(line[1], -1)[1:]
		if len(words) == 0 {
			continue // a name
		}
		cmd, rest, err := Command("").Find(words)
		if err != nil || cmd.Name() != words[0] {
			t.Errorf("%s: %v", line[0], err)
			continue
		}
		seen[cmd.Name()] = true
		if err := cmd.ParseFlags(rest); err != nil {
			t.Errorf("%s: %v", line[0], err)
		}
	}
	for _, cmd := range Command("").Commands() {
		if !seen[cmd.Name()] {
			t.Errorf("the pages on rotation do not show `chancery rotate %s`", cmd.Name())
		}
		checkHelp(t, cmd)
	}
}

// checkHelp checks that every flag in a usage line exists.
func checkHelp(t *testing.T, cmd *cobra.Command) {
	for _, flag := range regexp.MustCompile(`--([a-z-]+)`).FindAllStringSubmatch(cmd.Use, -1) {
		if cmd.Flags().Lookup(flag[1]) == nil {
			t.Errorf("usage of %s names --%s, which is no flag", cmd.Name(), flag[1])
		}
	}
}
