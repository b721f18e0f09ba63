package main

import (
	"flag"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// The man pages are generated here, like docs/reference/cli.md, so that the binary does not contain the generator.
var (
	manDir     = flag.String("man", "", "directory into which TestManPages writes the pages, for deploy/release/build.sh")
	manVersion = flag.String("man-version", "1.2.3", "release that the man pages describe")
)

// Some defaults depend on the user's $XDG_STATE_HOME.
const stateHome = "/xdg-state-home"

var anyUser = strings.NewReplacer(stateHome, "~/.local/state")

var markdownSyntax = regexp.MustCompile(`[\\*_<>\[\]#&~|]`)

// literal keeps cobra/doc, which reads help as Markdown, from dropping characters. Code spans are literal already.
func literal(text string) string {
	parts := strings.Split(text, "`")
	for i := 0; i < len(parts); i += 2 {
		parts[i] = markdownSyntax.ReplaceAllString(parts[i], `\$0`)
	}
	return strings.Join(parts, "`")
}

// writeManPages writes a page for each command that the help lists. Their date is $SOURCE_DATE_EPOCH.
func writeManPages(t *testing.T, dir string) {
	t.Helper()
	t.Setenv("XDG_STATE_HOME", stateHome)
	defer process.SetVersion(process.Version())
	defer func(built string) { version = built }(version)
	version = *manVersion

	root := newRoot()
	root.DisableAutoGenTag = true
	root.Long += "\n\n" + formatHelp(discoveryHelp) // a help topic gets no page
	root.InitDefaultCompletionCmd()
	done := map[*pflag.Flag]bool{} // some commands share a flag
	walk(root, func(cmd *cobra.Command) {
		cmd.Hidden = cmd.Hidden || slices.Contains(hidden, commandName(cmd))
		cmd.Long = literal(cmd.Long)
		name, arguments, _ := strings.Cut(cmd.Use, " ")
		cmd.Use = strings.TrimSpace(name + " " + literal(arguments))
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if !done[f] {
				done[f] = true
				f.Usage = literal(anyUser.Replace(f.Usage))
				f.DefValue = literal(anyUser.Replace(f.DefValue))
			}
		})
	})
	header := &doc.GenManHeader{Section: "1", Source: "Chancery " + version, Manual: "Chancery Manual"}
	if err := doc.GenManTree(root, header, dir); err != nil {
		t.Fatal(err)
	}
}

func manPages(t *testing.T, dir string) map[string]string {
	writeManPages(t, dir)
	pages := map[string]string{}
	for _, file := range pkitest.Must(os.ReadDir(dir)) {
		pages[file.Name()] = string(pkitest.Must(os.ReadFile(filepath.Join(dir, file.Name()))))
	}
	return pages
}

func TestManPages(t *testing.T) {
	dir := *manDir
	if dir == "" {
		dir = t.TempDir()
		t.Setenv("SOURCE_DATE_EPOCH", "1000000000")
	}
	pages := manPages(t, dir)
	for name := range leafCommands() {
		isHidden := slices.ContainsFunc(hidden, func(h string) bool { return strings.HasPrefix(name, h) })
		if _, has := pages["chancery-"+strings.ReplaceAll(name, " ", "-")+".1"]; has == isHidden {
			t.Errorf("%s: has a page: %t, hidden: %t", name, has, isHidden)
		}
	}
	for name, page := range pages {
		if strings.Contains(page, stateHome) || strings.Contains(page, "/blob/main/") {
			t.Errorf("%s depends on the builder, or links to another release:\n%s", name, page)
		}
	}
	if *manDir == "" && !strings.Contains(pages["chancery.1"], `"Sep 2001" "Chancery 1.2.3"`) {
		t.Errorf("the page lacks the fixed date or the release:\n%s", pages["chancery.1"])
	}
	if !maps.Equal(pages, manPages(t, t.TempDir())) {
		t.Error("a second run writes other pages")
	}
}

func TestManPagesKeepEveryWordOfTheHelp(t *testing.T) {
	testenv.Program(t, "groff")
	dir := t.TempDir()
	writeManPages(t, dir)
	groff := exec.Command("groff", "-man", "-t", "-Tascii", "-P-cbou", "-rLL=2000n", "-rHY=0")
	groff.Args = append(groff.Args, pkitest.Must(filepath.Glob(dir+"/*.1"))...)
	var warnings strings.Builder
	groff.Stderr = &warnings
	out, err := groff.Output()
	if err != nil || warnings.Len() > 0 {
		t.Fatalf("groff: %v\n%s", err, &warnings)
	}
	words := func(s string) string { return strings.Join(strings.Fields(strings.ReplaceAll(s, "`", "")), " ") }
	rendered := words(string(out))
	defer process.SetVersion(process.Version())
	defer func(built string) { version = built }(version)
	version = *manVersion
	for name, cmd := range leafCommands() {
		if isMissing(filepath.Join(dir, "chancery-"+strings.ReplaceAll(name, " ", "-")+".1")) {
			continue
		}
		texts := []string{cmd.Use, cmd.Short, cmd.Long, cmd.Example}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden {
				texts = append(texts, anyUser.Replace(f.Usage))
			}
		})
		for _, text := range texts {
			if !strings.Contains(rendered, words(text)) {
				t.Errorf("the page of %s lacks %q", name, text)
			}
		}
	}
}
