package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
)

// stdoutOf runs a command line that must succeed, and returns its standard output.
func stdoutOf(t *testing.T, args ...string) string {
	t.Helper()
	var stdout, stderr strings.Builder
	if code := run(t.Context(), args, nil, &stdout, &stderr); code != 0 {
		t.Fatalf("%q: exit code %d: %s", args, code, &stderr)
	}
	return stdout.String()
}

// leafCommands returns the commands that do more than list their subcommands, by name.
func leafCommands() map[string]*cobra.Command {
	all := map[string]*cobra.Command{}
	walk(newRoot(), func(cmd *cobra.Command) {
		if cmd.Runnable() && (!cmd.HasSubCommands() || cmd.HasLocalFlags()) {
			all[commandName(cmd)] = cmd
		}
	})
	return all
}

// completionsOf returns what the shell offers for the next word, followed by cobra's directive.
func completionsOf(t *testing.T, line string) []string {
	t.Helper()
	return strings.Fields(stdoutOf(t, slices.Concat([]string{"__complete"}, strings.Fields(line), []string{""})...))
}

func TestEveryReportHasJSONOutput(t *testing.T) {
	exceptions := map[string]string{
		"agent":              "logs until it is stopped; has --log-format json",
		"csi":                "logs until it is stopped; has --log-format json",
		"server":             "logs until it is stopped; has --log-format json",
		"dev":                "runs until it is stopped; other commands report on it",
		"dev token":          "prints a token",
		"bootstrap backup":   "run by the Helm chart; its output is a container log",
		"bootstrap guard":    "run by the Helm chart; its output is a container log",
		"bootstrap init":     "run by the Helm chart; its output is a container log",
		"proxy capture":      "run by an injected init container; prints nothing",
		"proxy certificates": "logs until it is stopped; has --log-format json",
		"proxy drain":        "logs until it is stopped; has --log-format json",
		"proxy run":          "logs until it is stopped; has --log-format json",
		"bootstrap prepare":  "run by the Helm chart; its output is a container log",
		"ui":                 "serves a web console until it is stopped",
		"state export":       "the export is JSON, and -o names its file",
		"backup":             "an alias of state export",
		"proxy waypoint":     "prints manifests",
		"proxy bootstrap":    "prints Envoy's bootstrap, which is JSON",
		"authority csr":      "prints a PEM request",
		"recovery-key sign":  "its result is the file of the ticket",
	}
	for name, cmd := range leafCommands() {
		hasJSON := cmd.Flags().ShorthandLookup("o") != nil && slices.Contains(completionsOf(t, name+" -o"), "json")
		if _, excepted := exceptions[name]; hasJSON == excepted {
			t.Errorf("%s: has -o json: %t; listed as an exception: %t", name, hasJSON, excepted)
		}
		delete(exceptions, name)
	}
	for name := range exceptions {
		t.Errorf("the exception %q is not a command", name)
	}
}

func TestValueCompletion(t *testing.T) {
	const gates = "replicas consumers readers stragglers issuers restarts spire siblings verifiers parent chain " +
		"tokens secrets :4"
	const reasons = "keyCompromise affiliationChanged superseded cessationOfOperation privilegeWithdrawn :4"
	for line, want := range map[string]string{ // directives: 0 any file, 4 no files, 8 by extension, 16 directories
		"status -o":               "json text :4",
		"svid fetch -o":           "json pem text :4",
		"policy compile -o":       "json yaml :4",
		"policy compile --format": "envoy ztunnel :4",
		"trust export --format":   "pem spiffe :4",
		"revoke --reason":         reasons,
		"rotate start --reason":   "compromised :4",
		"rotate override":         gates,
		"trust migrate override":  gates,
		"server --log-level":      "debug info warn error :4",
		"status -c":               "yaml yml json :8",
		"dev --dir":               ":16",
		"state export -o":         ":0",
	} {
		if got := strings.Join(completionsOf(t, line), " "); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func TestDurationFlagsAcceptDays(t *testing.T) {
	durationFlag := regexp.MustCompile(`--(\S+) duration `)
	checked := 0
	for name, cmd := range leafCommands() {
		for _, m := range durationFlag.FindAllStringSubmatch(cmd.Flags().FlagUsages(), -1) {
			checked++
			if err := cmd.Flags().Set(m[1], "7d"); err != nil {
				t.Errorf("%s: %v; define the flag with cli.AddDuration", name, err)
			} else if d, err := cmd.Flags().GetDuration(m[1]); err != nil || d.Hours() != 168 {
				t.Errorf("%s --%s 7d is %s: %v", name, m[1], d, err)
			}
		}
	}
	if checked == 0 {
		t.Error("found no duration flags")
	}
}

func TestEveryServerCommandUsesTheEnvironment(t *testing.T) {
	const config = "main.go" // any existing file: it is not read here
	t.Setenv(cli.ConfigEnv, config)
	all := leafCommands()
	for _, name := range slices.Concat(otherConfig, neverDev, unannounced) {
		if all[name] == nil {
			t.Errorf("discovery.go lists %q, which is not a command", name)
		}
	}
	for name, cmd := range all {
		flag := cmd.Flags().Lookup("config")
		if flag == nil {
			continue
		}
		var stderr strings.Builder
		cmd.SetErr(&stderr)
		if err := findServer(cmd, nil); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		found := flag.Value.String() == config
		if found == slices.Contains(otherConfig, name) {
			t.Errorf("%s: -c is %q", name, flag.Value)
		}
		if strings.Contains(stderr.String(), config) != (found && !slices.Contains(unannounced, name)) {
			t.Errorf("%s: standard error is %q", name, &stderr)
		}
	}
}
