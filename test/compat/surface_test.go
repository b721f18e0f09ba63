package compat

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// checkKept fails for each released name that the current tree lacks.
func checkKept(t *testing.T, released, current []string) {
	t.Helper()
	if len(released) == 0 {
		t.Fatal("found nothing in the release to compare")
	}
	for _, name := range released {
		if !slices.Contains(current, name) {
			t.Errorf("removed or changed: %s", name)
		}
	}
}

func readCurrent(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(process.Root(t), name))
	check(t, err)
	return string(data)
}

var (
	commandList = regexp.MustCompile(`(?s)\n[^\n]*:\n((?:  [^\n]*\n)+)`)
	commandLine = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*) `)
	flagLine    = regexp.MustCompile(`(?m)^ +(-\w, )?(--[\w-]+)( \w+)?  `)
)

// TestFlags finds each released command and flag in the released help, and has the current binary accept it. Hidden and
// deprecated ones count as kept.
func TestFlags(t *testing.T) {
	eachRelease(t, "", func(t *testing.T, r release) {
		old, now := newSite(t, r)
		flags := 0
		var walk func(command string)
		walk = func(command string) {
			help, current := old.run(command+" --help"), now.run(command+" --help")
			now.contains("the help of "+command, current, "Usage:\n  chancery"+command)
			for _, m := range flagLine.FindAllStringSubmatch(help, -1) {
				flags++
				if !strings.Contains(current, m[1]+m[2]+m[3]+" ") && !accepts(now, command, m[1], m[2], m[3] != "") {
					t.Errorf("chancery%s: %s%s%s was removed or changed", command, m[1], m[2], m[3])
				}
			}
			_, lists, _ := strings.Cut(help, "Usage:")
			for _, list := range commandList.FindAllStringSubmatch(lists, -1) {
				for _, m := range commandLine.FindAllStringSubmatch(list[1], -1) {
					if m[1] != "chancery" && m[1] != "help" && m[1] != "completion" && strings.Contains(lists, "[command]") {
						walk(command + " " + m[1])
					}
				}
			}
		}
		walk("")
		if flags < 100 {
			t.Errorf("found only %d flags in the released help", flags)
		}
	})
}

// accepts reports whether a command parses a flag in its long and its short form.
func accepts(s site, command, short, long string, takesValue bool) bool {
	for _, flag := range strings.Fields(strings.TrimSuffix(short, ", ") + " " + long) {
		if takesValue {
			flag += " 0"
		}
		if _, err := s.try(command + " " + flag + " --help"); err != nil {
			return false
		}
	}
	return true
}

// referenceRows returns the first cells of each table row in a generated reference, after the name of its section.
func referenceRows(reference string, cells int) (rows []string) {
	section := ""
	for line := range strings.Lines(reference) {
		if title, ok := strings.CutPrefix(line, "## "); ok {
			section = strings.TrimSpace(title)
		} else if strings.HasPrefix(line, "| `") {
			rows = append(rows, section+" "+strings.Join(strings.Split(line, "|")[1:1+cells], "|"))
		}
	}
	return rows
}

// TestConfigKeys compares the names and types in the references, which other tests keep equal to the code.
func TestConfigKeys(t *testing.T) {
	eachRelease(t, "", func(t *testing.T, r release) {
		released, current := git(t, "show", r.commit+":docs/config.md"), readCurrent(t, "docs/config.md")
		if r.since(machinesRelease) {
			checkKept(t, referenceRows(released, 2), referenceRows(current, 2))
			return
		}
		// The earlier reference has no full paths, so only the last part of each key is compared.
		key := regexp.MustCompile("(?m)^\\| `(?:[^`]*\\.)?(\\w+)` \\|")
		checkKept(t, submatches(key, released), submatches(key, current))
	})
}

func TestMetrics(t *testing.T) {
	eachRelease(t, "", func(t *testing.T, r release) {
		current := readCurrent(t, "docs/metrics.md")
		if r.since(machinesRelease) {
			checkKept(t, metrics(git(t, "show", r.commit+":docs/metrics.md")), metrics(current))
			return
		}
		name := regexp.MustCompile("(?m)^\\| `(chancery_\\w+)")
		checkKept(t, submatches(name, git(t, "grep", "-h", "chancery_", r.commit, "--", "docs")), submatches(name, current))
	})
}

// metrics returns each metric with its type, once for each label.
func metrics(reference string) (all []string) {
	for _, row := range referenceRows(reference, 3) {
		metric, labels, _ := strings.CutLast(row, "|")
		all = append(all, metric)
		for label := range strings.FieldsSeq(strings.ReplaceAll(labels, ",", " ")) {
			all = append(all, metric+label)
		}
	}
	return all
}

func submatches(re *regexp.Regexp, text string) (all []string) {
	for _, m := range re.FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	return all
}

// TestProtos compares the RPCs, fields and enum values, also of the private APIs that TestGoAPI does not see.
func TestProtos(t *testing.T) {
	eachRelease(t, "", func(t *testing.T, r release) {
		var released, current []string
		for name := range strings.FieldsSeq(git(t, "ls-tree", "-r", "--name-only", r.commit)) {
			if strings.HasSuffix(name, ".proto") {
				released = append(released, declarations(git(t, "show", r.commit+":"+name))...)
			}
		}
		for name := range strings.FieldsSeq(git(t, "ls-files", "--cached", "--others", "--exclude-standard", "*.proto")) {
			current = append(current, declarations(readCurrent(t, name))...)
		}
		checkKept(t, released, current)
	})
}

var (
	protoIgnored   = regexp.MustCompile(`(?s)//[^\n]*|/\*.*?\*/|\[[^\]]*\]`) // comments and field options
	protoStatement = regexp.MustCompile(`([^;{}]*)([;{}])`)
)

// declarations returns the statements of a proto file that matter on the wire, each after its package and scope.
func declarations(proto string) []string {
	var pkg string
	var scope []string
	all := map[string]bool{}
	for _, m := range protoStatement.FindAllStringSubmatch(protoIgnored.ReplaceAllString(proto, ""), -1) {
		statement := strings.Join(strings.Fields(m[1]), " ")
		switch keyword, _, _ := strings.Cut(statement, " "); keyword {
		case "package":
			pkg = statement
		case "", "syntax", "import", "option", "reserved":
		default:
			all[fmt.Sprint(pkg, scope, statement)] = true
		}
		if m[2] == "{" {
			scope = append(scope, statement)
		} else if m[2] == "}" {
			scope = scope[:len(scope)-1]
		}
	}
	return slices.Sorted(maps.Keys(all))
}
