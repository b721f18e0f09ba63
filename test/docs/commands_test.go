package docs

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

// binary returns $CHANCERY_BIN, or builds the program from this tree.
func binary(t *testing.T) string {
	t.Helper()
	process.SkipShort(t)
	return testenv.Binary(t)
}

// commandTree checks command lines against the binary's help, without running them.
type commandTree struct {
	bin  string
	help map[string]string // by command path
}

var (
	invocation = regexp.MustCompile(`(?m)(?:^ *|[|;&(] *|bin/|-- /)chancery +([^|;&#<>)\n]*)`)
	subcommand = regexp.MustCompile(`^[a-z][a-z-]*$`)
	flagName   = regexp.MustCompile(`^--?[a-z][a-z0-9-]*`)
	// notArguments matches line continuations, comments and command substitutions.
	notArguments = regexp.MustCompile(`\\\n|#.*|\$\([^)]*\)`)
)

func (c *commandTree) helpOf(path []string) string {
	key := strings.Join(path, " ")
	if _, ok := c.help[key]; !ok {
		// A failure leaves no usage text, which check reports.
		out, _ := exec.Command(c.bin, strings.Fields(key+" --help")...).Output()
		c.help[key] = string(out)
	}
	return c.help[key]
}

// check reports an unknown command or flag in the arguments. Placeholders and flag values are not checked.
func (c *commandTree) check(args string) error {
	var path []string
	words := strings.Fields(args)
	for len(words) > 0 && subcommand.MatchString(words[0]) && strings.Contains(c.helpOf(path), " [command]\n") {
		path = append(path, words[0])
		words = words[1:]
		if !regexp.MustCompile(`Usage:\n  chancery ` + strings.Join(path, " ") + `\s`).MatchString(c.helpOf(path)) {
			return fmt.Errorf("unknown command %q", strings.Join(path, " "))
		}
	}
	for _, word := range words {
		if word == "--" { // another program's command line follows
			break
		}
		name := flagName.FindString(strings.TrimPrefix(word, "["))
		if name != "" && !regexp.MustCompile(`(?m)^ +(-\w, )?`+name+`[ ,]`).MatchString(c.helpOf(path)) {
			return fmt.Errorf("unknown flag %s", name)
		}
	}
	return nil
}

// TestCommandsExist checks every command line in a shell block, run or not, and in inline code.
func TestCommandsExist(t *testing.T) {
	t.Parallel()
	tree := &commandTree{bin: binary(t), help: map[string]string{}}
	for _, bad := range []string{"rotat", "rotate begin", "rotate start --roo", "status -z"} {
		if tree.check(bad) == nil {
			t.Errorf("the check accepts %q", bad)
		}
	}
	checked := 0
	for _, p := range pages(t) {
		var texts []string
		for _, b := range p.blocks {
			texts = append(texts, notArguments.ReplaceAllString(b.script, " "))
		}
		for _, m := range inlineCode.FindAllStringSubmatch(p.prose, -1) {
			texts = append(texts, strings.ReplaceAll(m[1], "\n", " "))
		}
		for _, m := range invocation.FindAllStringSubmatch(strings.Join(texts, "\n"), -1) {
			checked++
			if err := tree.check(m[1]); err != nil {
				t.Errorf("%s: chancery %s: %v", p.path, m[1], err)
			}
		}
	}
	if checked < 100 {
		t.Errorf("found only %d command lines", checked)
	}
}
