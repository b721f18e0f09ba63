package main

import (
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
)

// helpWidth is the longest line of a command's description.
const helpWidth = 120

// serversTopic is the help topic on how commands find the server.
const serversTopic = "servers"

// groups are the sections of a command's help, which start with the everyday commands. Every top-level command belongs
// to one, unless it is hidden.
var groups = []struct {
	parent, title string
	commands      []string
}{
	{"chancery", "Everyday commands", []string{"doctor", "revoke", "rotate", "status", "why"}},
	{"chancery", "Issue certificates", []string{"authority", "dev", "server"}},
	{"chancery", "Serve them to proxies and programs", []string{"agent", "proxy", "svid"}},
	{"chancery", "Diagnose", []string{"inspect", "log", "preflight", "ui"}},
	{"chancery", "Manage the CA", []string{"bundle-key", "downstream", "jwt", "recovery-key", "restore", "trust"}},
	{"chancery", "Machines and workloads", []string{"join", "join-token", "machine", "registration", "spire"}},
	{"chancery", "Mesh and policy", []string{"mesh", "naming", "policy"}},
	{"chancery", "Administration", []string{"admin-cert", "backup", "config", "replica", "state", "version", "whoami"}},
	{"rotate", "Everyday commands", []string{"pause", "plan", "resume", "rollback", "start", "status"}},
	{"rotate", "When a rotation waits", []string{"deadline", "hurry", "override", "retire", "skip"}},
}

// hidden are the commands that only the chart and its injected containers run. The help does not list them, but
// shell completion still offers them.
var hidden = []string{"bootstrap", "csi", "proxy drain", "proxy run"}

// addGroups sorts a command's subcommands into groups. Cobra's own commands join the root's last one.
func addGroups(parent *cobra.Command) {
	for _, g := range groups {
		if g.parent != commandName(parent) {
			continue
		}
		parent.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		if !parent.HasParent() {
			parent.SetHelpCommandGroupID(g.title)
			parent.SetCompletionCommandGroupID(g.title)
		}
		for _, cmd := range parent.Commands() {
			if slices.Contains(g.commands, cmd.Name()) {
				cmd.GroupID = g.title
			}
		}
	}
}

// wrapHelp omits the hidden commands from the help, and adds the help topic.
func wrapHelp(root *cobra.Command) {
	root.AddCommand(&cobra.Command{Use: serversTopic, Short: "How commands find the server", Long: discoveryHelp})
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		for _, sub := range cmd.Commands() {
			sub.Hidden = sub.Hidden || slices.Contains(hidden, commandName(sub))
		}
		help(cmd, args)
	})
}

// serverChoice matches the alternatives in a usage line that findServer makes optional, such as "-c FILE|--admin
// ADDRESS". completeHelp puts them in brackets.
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
