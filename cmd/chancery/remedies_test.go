package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
)

// suggestion is a command line in a message, without the program's name.
type suggestion struct {
	line string
	// A mention only refers to a command, as in "the output of `chancery join-token create`". Its words and flags must
	// exist. Any other suggestion must run as it is written, once its PLACEHOLDERS are filled in and it has a server.
	mention bool
}

var (
	codeSpan = regexp.MustCompile("`([^`]+)`")
	// refersTo matches the words before a mention.
	refersTo = regexp.MustCompile(`(?i)\b(from|of|as|that|by|for|in|until|after|another|only|needs \S+ with)\s+$`)
	// unquoted matches a command line outside a code span, up to the first word that is not a name or a flag.
	unquoted     = regexp.MustCompile(`(^|[\s(]|bin/)chancery((?: (?:--?)?[a-z§][a-z§-]*)+)`)
	containerArg = regexp.MustCompile(`(?m)(?:args: \[|command: \[/chancery, )(.*)\]`)
	shellEnd     = regexp.MustCompile(` ([|>#]|&&) .*`)
	placeholder  = regexp.MustCompile(`^[A-Z][A-Z/:-]*$|` + hole)
	// notCommands matches the names and signed prefixes that start with the program's name.
	notCommands = regexp.MustCompile(`^chancery (.*(\bv?\d\b|\x00)|(issuer|root|migrations of|sealing key ID) ?§?$)`)
)

func isCommand(root *cobra.Command, word string) bool {
	return slices.ContainsFunc(root.Commands(), func(c *cobra.Command) bool { return c.Name() == word })
}

// suggestionsIn finds the command lines of a message.
func suggestionsIn(root *cobra.Command, m message) (all []suggestion) {
	if !m.file && notCommands.MatchString(m.text) {
		return nil
	}
	for _, at := range codeSpan.FindAllStringSubmatchIndex(m.text, -1) {
		span := templateAction.ReplaceAllString(m.text[at[2]:at[3]], hole)
		words := strings.Fields(strings.TrimPrefix(shellEnd.ReplaceAllString(span, ""), "kubectl "))
		mention := m.help || refersTo.MatchString(m.text[:at[0]])
		switch {
		case len(words) < 2:
		case words[0] == "chancery":
			all = append(all, suggestion{strings.Join(words[1:], " "), mention})
		case isCommand(root, words[0]) && !strings.HasPrefix(span, "kubectl "): // the short form, for a second command
			all = append(all, suggestion{strings.Join(words, " "), true})
		case words[0] == hole && !m.file: // a rotation's or a migration's command
			all = append(all, suggestion{strings.Join(words, " "), mention})
		}
	}
	text := codeSpan.ReplaceAllString(m.text, "``")
	for _, at := range unquoted.FindAllStringSubmatchIndex(text, -1) {
		if line := text[at[4]+1 : at[5]]; (at[3] == 0 && !m.file) || isCommand(root, strings.Fields(line)[0]) {
			all = append(all, suggestion{line, true})
		}
	}
	if m.file && !strings.Contains(m.at, "/release/") {
		for _, args := range containerArg.FindAllStringSubmatch(templateAction.ReplaceAllString(m.text, hole), -1) {
			all = append(all, suggestion{strings.NewReplacer(",", " ", `"`, "").Replace(args[1]), false})
		}
	}
	return all
}

// check parses a suggestion as cobra would before it runs the command.
func (s suggestion) check(cmd *cobra.Command, words []string) error {
	for len(words) > 0 && cmd.HasSubCommands() {
		if words[0] == hole && !cmd.HasParent() { // the name is computed, so some command must fit the rest
			fits := false
			walk(cmd, func(c *cobra.Command) {
				group := c != cmd && c.HasSubCommands() && !strings.Contains(c.Use, " ")
				fits = fits || (group && s.check(c, words[1:]) == nil)
			})
			if !fits {
				return errors.New("no command takes these words")
			}
			return nil
		}
		// A hole at the end of a word holds the flags that select the same server.
		i := slices.IndexFunc(cmd.Commands(), func(c *cobra.Command) bool {
			return c.Name() == strings.TrimSuffix(words[0], hole)
		})
		if i < 0 {
			break
		}
		cmd = cmd.Commands()[i]
		words = words[1:]
	}
	if cmd.HasSubCommands() && len(words) > 0 && words[0] == hole && cmd.ValidateArgs(words[:1]) != nil {
		return nil // a computed subcommand
	}
	given, args, err := parseSuggested(cmd, words)
	switch {
	case err != nil || given["help"] || given[hole]:
		return err
	case s.mention && (len(args) == 0 || !cmd.HasSubCommands()):
		return nil
	case cmd.HasSubCommands() && !strings.Contains(cmd.Use, " "):
		return fmt.Errorf("%s needs one of its subcommands", cmd.Name())
	}
	if err := cmd.ValidateArgs(args); err != nil {
		return err
	}
	return checkRequired(cmd, given, len(args))
}

// parseSuggested returns the names of the flags and the arguments. Values other than placeholders must be valid.
func parseSuggested(cmd *cobra.Command, words []string) (given map[string]bool, args []string, err error) {
	given = map[string]bool{}
	if i := slices.Index(words, "--"+hole); i >= 0 {
		given[hole] = true
		words = slices.Delete(slices.Clone(words), i, i+1)
	}
	words = slices.Clone(words)
	for i, word := range words {
		if strings.HasPrefix(word, "-") && !strings.Contains(word, "=") {
			words[i] = strings.TrimSuffix(word, hole)
		}
	}
	cmd.InitDefaultHelpFlag()
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlagSet(cmd.Flags())
	flags.AddFlagSet(cmd.InheritedFlags())
	err = flags.ParseAll(words, func(f *pflag.Flag, value string) error {
		if given[f.Name] = true; placeholder.MatchString(value) {
			return nil
		}
		return f.Value.Set(value)
	})
	return given, flags.Args(), err
}

var (
	optionalUsage = regexp.MustCompile(`\[[^][]*\]`)
	// requiredFlag matches a flag in a usage line, with its value and its alternatives.
	requiredFlag = regexp.MustCompile(` ((?:[A-Z-]+\|)*)(-[a-z-]+(?:(?: [^ |-][^ |]*)?\|-[a-z-]+)*)`)
	flagInUsage  = regexp.MustCompile(`(?:^|\|)--?([a-z-]+)`)
)

// checkRequired checks the flags that the usage line requires. Commands check those themselves, when they run.
func checkRequired(cmd *cobra.Command, given map[string]bool, args int) error {
	usage := strings.NewReplacer(" | ", "|", "(", "", ")", "").Replace(cmd.Use)
	for optionalUsage.MatchString(usage) {
		usage = optionalUsage.ReplaceAllString(usage, "")
	}
	for _, m := range requiredFlag.FindAllStringSubmatch(usage, -1) {
		met := m[1] != "" && args > 0
		for _, name := range flagInUsage.FindAllStringSubmatch(m[2], -1) {
			f := cmd.Flags().Lookup(name[1])
			if len(name[1]) == 1 {
				f = cmd.Flags().ShorthandLookup(name[1])
			}
			if f == nil {
				return fmt.Errorf("the usage names the unknown flag %s", name[0])
			}
			met = met || given[f.Name] || (f.Name == "config" && usesServer(cmd)) // see findServer
		}
		if !met {
			return fmt.Errorf("it lacks%s", m[0])
		}
	}
	return nil
}

// badSuggestions returns how many commands the messages suggest, and what is wrong with them.
func badSuggestions(messages []message) (n int, bad []error) {
	root := newRoot()
	for _, m := range messages {
		for _, s := range suggestionsIn(root, m) {
			n++
			words := strings.Fields(s.line)
			err := s.check(root, words)
			if _, noValue := errors.AsType[*pflag.ValueRequiredError](err); noValue && s.mention {
				err = s.check(root, append(words, hole))
			}
			if err != nil {
				bad = append(bad, fmt.Errorf("%s: chancery %s: %w", m.at, s.line, err))
			}
		}
	}
	return n, bad
}

func TestEverySuggestedCommandParses(t *testing.T) {
	n, bad := badSuggestions(productMessages(t))
	for _, err := range bad {
		t.Error(err)
	}
	if n < 300 {
		t.Errorf("found only %d commands", n)
	}
}

// Package advice assembles its commands from parts, so this test checks the results.
func TestEveryAdvisedCommandParses(t *testing.T) {
	var texts []message
	now := time.Now()
	for bits := range 1 << 7 {
		has := func(bit int) bool { return bits>>bit&1 == 1 }
		root := document.Authority{Kind: document.KindRoot, ID: "r"}
		issuer := document.Authority{Kind: document.KindIssuer, Root: "r", State: document.StateActive, Tainted: &now}
		x := document.DownstreamServer{Cluster: "east"}
		c := advice.CA{State: &document.DomainState{Recovered: new(document.Recovered), BundleKey: new(document.BundleKey)}}
		c.Siblings = has(0)
		c.ByAccount = has(1)
		if has(2) {
			root.Key = []byte("sealed")
		}
		if has(3) {
			x.Join = &document.DownstreamJoin{Pin: "pin"}
		}
		if has(4) {
			c.State.Parent = &document.Parent{Active: "r", Roots: []document.ParentRoot{{ID: "r", Signer: "s"}}}
		}
		if has(5) {
			c.State.Rotation = &document.Rotation{Reason: document.ReasonCompromised, Started: now}
		}
		if has(6) {
			c.PeerRefresh = 90 * time.Second
		}
		c.State.Authorities = []document.Authority{root, issuer}
		for _, r := range []advice.Remedy{c.ReplaceRoot(), c.ReplaceStolen(), c.ShutOut(&x), c.Readmit(&x)} {
			texts = append(texts, message{at: fmt.Sprint(bits), text: r.String()})
		}
		for _, p := range health.JudgeTheft(c, document.FederatedDomains{"b.example": {}}, now) {
			texts = append(texts, message{at: p.ID, text: p.Problem + " " + p.Remedy})
		}
	}
	n, bad := badSuggestions(texts)
	if n < len(texts)/2 || len(bad) > 0 {
		t.Errorf("%d commands in %d texts: %v", n, len(texts), errors.Join(bad...))
	}
}

// The wrong command for a stolen key cannot be undone, and the right one depends on the CA.
func TestOnlyPackageAdviceWritesCommandsForStolenKeys(t *testing.T) {
	irreversible := regexp.MustCompile("rotate start [^`]*--reason compromised")
	for _, m := range productMessages(t) {
		isManual := m.help || m.file || strings.Contains(m.at, "examples.go")
		if irreversible.MatchString(m.text) && !isManual && !strings.Contains(m.at, "ca/advice/") {
			t.Errorf("%s has its own advice: %s", m.at, m.text)
		}
	}
}

func TestWrongSuggestionsAreFound(t *testing.T) {
	for expression, wrong := range map[string]bool{
		`"run 'chancery rotat status'"`:                                true,
		`"run 'chancery rotate " + "begin'"`:                           true,
		`"run 'chancery rotate'"`:                                      true,
		`"run '" + prefix + " --roo'"`:                                 true,
		`"run '" + prefix + "'"`:                                       true,
		`"run '" + prefix + " --issuer'"`:                              false,
		`f("run 'chancery replica forget %s %s'", a, b)`:               true,
		`f("run 'chancery replica forget %[1]s -c %q'", a, b)`:         false,
		`"run 'chancery replica forget'"`:                              true,
		`"run 'chancery state export'"`:                                true,
		`"run 'chancery state import IN --as NAME'"`:                   true,
		`"run 'chancery mesh route --from " + a + "'"`:                 true,
		`"run 'chancery join'"`:                                        true,
		`"run 'chancery join TOKEN'"`:                                  false,
		`"run 'chancery dev --svid-ttl soon'"`:                         true,
		`"run 'chancery dev --svid-ttl DURATION'"`:                     false,
		`"the output of 'chancery log prove -o json'"`:                 false,
		`"the output of 'chancery log proof'"`:                         true,
		`"run 'kubectl chancery stats'"`:                               true,
		`"and then 'authority imports'"`:                               true,
		`f("see '%s progress'", a)`:                                    true,
		`changeError(err, "chancery machines list")`:                   true,
		`"a" + f("use that instance (chancery svid fetch --sock %s)")`: true,
	} {
		source := "package p; const prefix = \"chancery rotate start\"; var _ = " + strings.ReplaceAll(expression, "'", "`")
		fset := token.NewFileSet()
		f, err := parser.ParseFile(fset, "p.go", source, 0)
		if err != nil {
			t.Fatal(err)
		}
		if _, bad := badSuggestions(goMessages(fset, []*ast.File{f})); (len(bad) > 0) != wrong {
			t.Errorf("%s: %v", expression, bad)
		}
	}
	for _, file := range []string{"args: [server, --conf, {{ .x }}]", "Run\n  kubectl chancery rotate state\n"} {
		if _, bad := badSuggestions([]message{{text: file, file: true}}); len(bad) == 0 {
			t.Errorf("the check accepts %q", file)
		}
	}
}

func TestEveryPageThatAMessageNamesExists(t *testing.T) {
	path := regexp.MustCompile(`\b(docs/[\w/-]+\.md|deploy/[\w/-]+\.yaml)(?:#([\w-]+))?`)
	punctuation := regexp.MustCompile(`[^\w\n# -]`)
	for _, m := range productMessages(t) {
		for _, named := range path.FindAllStringSubmatch(m.text, -1) {
			data, err := os.ReadFile("../../" + named[1])
			headings := strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(string(data)), ""), " ", "-")
			if err != nil || (named[2] != "" && !strings.Contains(headings, "#-"+named[2]+"\n")) {
				t.Errorf("%s: %s does not exist", m.at, named[0])
			}
		}
	}
}

// TestEveryConfigKeyThatAMessageNamesExists checks the dotted names that start with a group of a config file.
func TestEveryConfigKeyThatAMessageNamesExists(t *testing.T) {
	known := map[string]bool{}
	groups := map[string]bool{}
	for _, config := range configTypes {
		walkConfig(config, "", func(path string, _ reflect.Type) {
			path = strings.ReplaceAll(path, "[]", "")
			if group, _, ok := strings.Cut(path, "."); ok {
				groups[group] = true
			}
			for ok := true; ok; _, path, ok = strings.Cut(path, ".") { // messages may leave out the outer groups
				known[path] = true
			}
		})
	}
	for _, e := range health.Catalogue {
		known[e.ID] = true
	}
	dotted := regexp.MustCompile("(?:^|[ `(])([a-z]\\w*)((?:(?:\\[§?\\])?\\.[a-z][\\w-]*)+)")
	notKey := regexp.MustCompile(`\.(db|key|mark|pem|json|yaml|md|sock|io|proto|example)$`)
	// These name keys of the chart's values, of cfssl's config or of the policy model.
	otherKeys := regexp.MustCompile(`/preflight/|/dependents/features.go|/cfssl/cfssl.go|/ceremony/import.go|^\.\./\.\./policy/`)
	checked := 0
	for _, m := range productMessages(t) {
		if m.file || otherKeys.MatchString(m.at) || strings.Contains(m.text, "in the chart") {
			continue
		}
		for _, named := range dotted.FindAllStringSubmatch(m.text, -1) {
			key := named[1] + strings.NewReplacer("[§]", "", "[]", "").Replace(named[2])
			if groups[named[1]] && !notKey.MatchString(key) {
				if checked++; !known[key] {
					t.Errorf("%s: there is no config key %s", m.at, key)
				}
			}
		}
	}
	if checked < 100 {
		t.Errorf("found only %d keys", checked)
	}
}

// The guard of a Helm release reads the servers' config as plain YAML, so a renamed key would silently turn it off.
func TestEveryConfigKeyThatTheGuardReadsExists(t *testing.T) {
	known := map[string]bool{}
	for _, config := range configTypes {
		walkConfig(config, "", func(path string, _ reflect.Type) { known[strings.TrimSuffix(path, "[]")] = true })
	}
	source, err := os.ReadFile("../../kube/dependents/features.go")
	if err != nil {
		t.Fatal(err)
	}
	reads := regexp.MustCompile(`(?:\bkey\(|r\.has\(|\(r\.Server, |\(r\.Agent\.Config, )("[\w.", ]+")\)`)
	checked := 0
	for _, call := range reads.FindAllStringSubmatch(string(source), -1) {
		for quoted := range strings.SplitSeq(call[1], ", ") {
			if checked++; !known[strings.Trim(quoted, `"`)] {
				t.Errorf("there is no config key %s", quoted)
			}
		}
	}
	if checked < 30 {
		t.Errorf("found only %d keys", checked)
	}
}
