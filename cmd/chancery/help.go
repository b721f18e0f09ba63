package main

import (
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
)

// helpWidth is the longest line of a command's description.
const helpWidth = 120

// groups are the sections of `chancery --help`, which start with the three main jobs. Every top-level command belongs
// to one, unless it is hidden.
var groups = []struct {
	title    string
	commands []string
}{
	{"Issue certificates", []string{"authority", "dev", "server"}},
	{"Serve them to proxies and programs", []string{"agent", "proxy", "svid"}},
	{"Replace certificates, roots and trust domains", []string{"revoke", "rotate", "trust"}},
	{"Diagnose", []string{"doctor", "inspect", "log", "preflight", "status", "ui", "why"}},
	{"Manage the CA", []string{"bundle-key", "downstream", "jwt", "recovery-key", "restore"}},
	{"Machines and workloads", []string{"join", "join-token", "machine", "registration", "spire"}},
	{"Mesh and policy", []string{"mesh", "naming", "policy"}},
	{"Administration", []string{"admin-cert", "backup", "config", "replica", "state", "version", "whoami"}},
}

// hidden are the commands that only the chart and its injected containers run. The help does not list them, but
// shell completion still offers them.
var hidden = []string{"bootstrap", "csi", "proxy drain", "proxy probes"}

// addGroups sorts the top-level commands into groups. Cobra's own commands join the last one.
func addGroups(root *cobra.Command) {
	for _, g := range groups {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		for _, cmd := range root.Commands() {
			if slices.Contains(g.commands, cmd.Name()) {
				cmd.GroupID = g.title
			}
		}
	}
	last := groups[len(groups)-1].title
	root.SetHelpCommandGroupID(last)
	root.SetCompletionCommandGroupID(last)
}

// wrapHelp omits the hidden commands from the help, and ends the root's with how commands find the server.
func wrapHelp(root *cobra.Command) {
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		for _, sub := range cmd.Commands() {
			sub.Hidden = sub.Hidden || slices.Contains(hidden, commandName(sub))
		}
		help(cmd, args)
		if cmd.Name() == pluginName {
			cmd.Println("\n" + pluginHelp)
		} else if cmd == root {
			cmd.Println("\n" + formatHelp(discoveryHelp))
		}
	})
}

// serverChoice matches the alternatives in a usage line that findServer makes optional.
var serverChoice = regexp.MustCompile(` ((?:DIR\||-f FILE\.\.\.\|--kubeconfig FILE\|)?-c FILE\|--admin ADDRESS)`)

// completeHelp applies to a command's help what all commands share, and adds its examples.
func completeHelp(cmd *cobra.Command) {
	cmd.Use = serverChoice.ReplaceAllString(cmd.Use, " [$1]")
	cmd.Long = formatHelp(cmd.Long)
	for _, example := range examples[commandName(cmd)] {
		cmd.Example = strings.TrimLeft(cmd.Example+"\n  "+example, "\n")
	}
}

// formatHelp turns the paths of the manual's pages into URLs, and breaks the lines that are too long. The rest of a
// line joins the next one, unless it ends a sentence.
func formatHelp(text string) string {
	lines := strings.Split(cli.LinkDocs(text), "\n")
	for i := 0; i < len(lines); i++ {
		if len(lines[i]) <= helpWidth {
			continue
		}
		head, _, _ := strings.CutLast(lines[i][:helpWidth+1], " ")
		rest, ok := strings.CutPrefix(lines[i][len(head):], " ")
		if !ok { // one long word
			continue
		}
		lines[i] = head
		if i+1 < len(lines) && lines[i+1] != "" && !strings.HasSuffix(rest, ".") {
			lines[i+1] = rest + " " + lines[i+1]
		} else {
			lines = slices.Insert(lines, i+1, rest)
		}
	}
	return strings.Join(lines, "\n")
}
