package main

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestEveryCommandHasAGroup(t *testing.T) {
	help := stdoutOf(t, "--help")
	if _, ungrouped, found := strings.Cut(help, "Additional Commands:"); found {
		t.Errorf("add these to groups in help.go:%s", ungrouped)
	}
	for _, g := range groups {
		help := stdoutOf(t, strings.Fields(strings.TrimPrefix(g.parent, "chancery")+" --help")...)
		_, section, _ := strings.Cut(help, "\n"+g.title+":\n")
		section, _, _ = strings.Cut(section, "\n\n")
		for _, name := range g.commands {
			if !strings.Contains("\n"+section, "\n  "+name+" ") {
				t.Errorf("the group %q lacks %s:\n%s", g.title, name, help)
			}
		}
	}
}

func TestEveryGroupRefusesAMisspelledSubcommand(t *testing.T) {
	walk(newRoot(), func(cmd *cobra.Command) {
		if !cmd.HasSubCommands() {
			return
		}
		// Cobra answers for a command that cannot run with its help and exit code 0, whatever the arguments.
		takesArguments := strings.Contains(cmd.Use, " ")
		if !cmd.Runnable() || (!takesArguments && cmd.ValidateArgs([]string{"stauts"}) == nil) {
			t.Errorf("%s accepts a misspelled subcommand; use cli.NewGroup", cmd.CommandPath())
		}
	})
	var out strings.Builder
	code := run(t.Context(), []string{"mesh", "stauts"}, nil, &out, &out)
	if code != 1 || !strings.Contains(out.String(), `unknown command "stauts"`) {
		t.Errorf("exit code %d: %s", code, &out)
	}
}

func TestHelpStartsWithTheMainJobs(t *testing.T) {
	front, rest, _ := strings.Cut(stdoutOf(t, "--help"), "\nDiagnose:")
	for _, name := range []string{"server", "agent", "rotate"} {
		if !strings.Contains(front, "\n  "+name+" ") {
			t.Errorf("the help does not start with %s:\n%s", name, front)
		}
	}
	if n := strings.Count(front, "\n"); n > 24 {
		t.Errorf("the main jobs take %d lines, which is more than one screen", n)
	}
	if strings.Contains(rest, cli.AdminEnv) || !strings.Contains(rest, "\n  chancery servers ") {
		t.Errorf("the help must name the topic on finding the server, and not contain it:\n%s", rest)
	}
	if got := stdoutOf(t, "help", "servers"); strings.TrimSpace(got) != formatHelp(discoveryHelp) {
		t.Errorf("the topic is:\n%s", got)
	}
}

func TestHelpListsEverydayCommandsFirst(t *testing.T) {
	for line, first := range map[string]string{"--help": "doctor", "rotate --help": "pause"} {
		help := stdoutOf(t, strings.Fields(line)...)
		if !strings.Contains(help, " [command]\n\nEveryday commands:\n  "+first+" ") {
			t.Errorf("%s:\n%s", line, help)
		}
	}
	rotate, _, _ := newRoot().Find([]string{"rotate"})
	help := stdoutOf(t, "rotate", "--help")
	for _, cmd := range rotate.Commands() {
		if !strings.Contains(help, "\n  "+cmd.Name()+" ") {
			t.Errorf("the help of rotate lacks %s", cmd.Name())
		}
	}
}

func TestCommandsOfTheChartAreHiddenButDocumented(t *testing.T) {
	reference := cliReference()
	for _, name := range []string{"bootstrap", "csi", "proxy drain", "proxy run"} {
		words := strings.Fields(name)
		last := len(words) - 1
		if list := stdoutOf(t, append(words[:last:last], "--help")...); strings.Contains(list, "\n  "+words[last]+" ") {
			t.Errorf("the help lists %s:\n%s", name, list)
		}
		complete := slices.Concat([]string{"__complete"}, words)
		if offered := stdoutOf(t, complete...); !strings.HasPrefix(offered, words[last]+"\t") {
			t.Errorf("the completion of %s offers:\n%s", name, offered)
		}
		if help := stdoutOf(t, append(words, "--help")...); !strings.Contains(help, "Usage:\n  chancery "+name) {
			t.Errorf("%s has no help of its own:\n%s", name, help)
		}
		if !strings.Contains(reference, "\n`chancery "+name) {
			t.Errorf("the reference lacks %s", name)
		}
	}
}

var (
	shellNoise = regexp.MustCompile(`(?m)\\\n|(^| )#.*`) // line continuations and comments
	shellValue = regexp.MustCompile(`\$\([^)]*\)|"[^"]*"|'[^']*'`)
	invocation = regexp.MustCompile(`(?:^|\s)chancery ([^|;&<>\n]*)`)
)

// parseExample parses the arguments of an example as cobra does before it runs the command.
func parseExample(line string) (*cobra.Command, error) {
	cmd, rest, err := newRoot().Find(strings.Fields(line))
	if err != nil {
		return nil, err
	}
	if err := cmd.ParseFlags(rest); err != nil {
		return nil, err
	}
	return cmd, errors.Join(cmd.ValidateArgs(cmd.Flags().Args()), cmd.ValidateRequiredFlags(), cmd.ValidateFlagGroups())
}

func TestExamplesParse(t *testing.T) {
	for _, bad := range []string{"rotat", "rotate begin", "rotate start --roo", "restore", "dev --svid-ttl soon"} {
		if _, err := parseExample(bad); err == nil {
			t.Errorf("the check accepts %q", bad)
		}
	}
	var covered []string
	walk(newRoot(), func(cmd *cobra.Command) {
		script := shellValue.ReplaceAllString(shellNoise.ReplaceAllString(cmd.Example, " "), "1")
		for _, m := range invocation.FindAllStringSubmatch(script, -1) {
			if found, err := parseExample(m[1]); err != nil {
				t.Errorf("chancery %s: %v", m[1], err)
			} else if strings.HasPrefix(found.CommandPath(), cmd.CommandPath()) {
				covered = append(covered, commandName(cmd))
			}
		}
		if cmd.Example != "" && !slices.Contains(covered, commandName(cmd)) {
			t.Errorf("no example of %s runs it:\n%s", commandName(cmd), cmd.Example)
		}
	})
	for name := range examples {
		if !slices.Contains(covered, name) {
			t.Errorf("the help of %q lacks its examples", name)
		}
	}
}

func projectURL() string { return cli.ProjectURL(process.Version()) }

func TestHelpOfEveryCommand(t *testing.T) {
	page := regexp.MustCompile(`(\S*?)(docs/[\w/-]+\.md)`)
	links := 0
	walk(newRoot(), func(cmd *cobra.Command) {
		for _, m := range page.FindAllStringSubmatch(cmd.Short+"\n"+cmd.Long+"\n"+cmd.UsageString(), -1) {
			links++
			if _, err := os.Stat("../../" + m[2]); err != nil || !strings.HasSuffix(m[1], projectURL()) {
				t.Errorf("%s cites %s, which is not the URL of a page (%v)", cmd.CommandPath(), m[0], err)
			}
		}
		for line := range strings.SplitSeq(cmd.Long, "\n") {
			if len(line) > helpWidth {
				t.Errorf("%s has a line of %d columns: %s", cmd.CommandPath(), len(line), line)
			}
		}
		before, _, found := strings.Cut(cmd.Use, "--admin")
		if found && strings.Count(before, "[") == strings.Count(before, "]") {
			t.Errorf("the usage shows the server as required: %s", cmd.UseLine())
		}
	})
	if links == 0 {
		t.Error("found no links to the manual")
	}
}

func TestLinksHaveTheTagOfTheRelease(t *testing.T) {
	defer process.SetVersion(process.Version())
	for version, ref := range map[string]string{
		"0.5.0": "v0.5.0", "v1.2.3": "v1.2.3", "1.0.0-rc.1": "v1.0.0-rc.1",
		"devel": "main", "v0.5.1-0.20261231020000-13c3afcc0000": "main", "v0.5.0+dirty": "main",
	} {
		process.SetVersion(version)
		if got := cli.LinkDocs("see docs/a.md"); !strings.HasSuffix(got, "/blob/"+ref+"/docs/a.md") {
			t.Errorf("version %s: %s", version, got)
		}
	}
	const chart = "../../deploy/helm/chancery/"
	metadata := pkitest.Must(os.ReadFile(chart + "Chart.yaml"))
	version := regexp.MustCompile(`(?m)^version: .*?(\S+)$`).FindSubmatch(metadata)
	alerts := string(pkitest.Must(os.ReadFile(chart + "files/alerts.yaml")))
	want := cli.ProjectURL(string(version[1]))
	if n := strings.Count(alerts, "runbook_url: "+want); n == 0 || n != strings.Count(alerts, "runbook_url:") {
		t.Errorf("each runbook_url in the chart's files/alerts.yaml must start with %s", want)
	}
}

func TestFormatHelpKeepsEveryWord(t *testing.T) {
	words := strings.Repeat("word ", 22)
	word := strings.Repeat("x", helpWidth+1)
	for text, want := range map[string]string{
		words + "docs/a.md says\nmore.": words[:len(words)-1] + "\n" + projectURL() + "docs/a.md says more.",
		words + "docs/a.md.\nExit code": words[:len(words)-1] + "\n" + projectURL() + "docs/a.md.\nExit code",
		word:                            word,
	} {
		if got := formatHelp(text); got != want || formatHelp(got) != got {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
