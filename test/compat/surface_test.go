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

// removed matches the released names that are gone on purpose. The changelog has an upgrade step for each.
var removed = regexp.MustCompile(
	`^(proxy probes|proxy capture --shared-volume|bundle-key rotate --force)\b` +
		// Only 0.8.0 read or set these fields of the private API.
		`|RotateBundleKeyRequest\]bool force|ChangeFormatRequest\]bool downgrade` +
		`|ListLaggingResponse\]bool (verifiers|skips_identities)`)

// checkKept fails for each other released name that the current tree lacks.
func checkKept(t *testing.T, released, current []string) {
	t.Helper()
	if len(released) == 0 {
		t.Fatal("found nothing in the release to compare")
	}
	for _, name := range released {
		if !slices.Contains(current, name) && !removed.MatchString(name) {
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

// references returns a page of the docs in the release and in this tree. These pages are generated, and other tests
// keep them equal to the code.
func references(t *testing.T, page string) (released, current string) {
	path := "docs/reference/" + page
	return git(t, "show", releaseCommit+":"+path), readCurrent(t, path)
}

func TestFlags(t *testing.T) {
	t.Parallel()
	released, current := references(t, "cli.md")
	checkKept(t, commandLines(released), commandLines(current))
}

var (
	usageLine = regexp.MustCompile("^`chancery((?: [a-z][a-z-]*)+)[ `]")
	flagName  = regexp.MustCompile("[ `\\[|](--?[a-z][a-z-]*)")
)

// commandLines returns each command of the reference alone, and with each of its flags.
func commandLines(reference string) (lines []string) {
	_, reference, _ = strings.Cut(reference, "\n## ")
	reference = strings.ReplaceAll(reference, "SERVER]", "-c --admin --admin-credentials --admin-server-id]")
	command := ""
	for line := range strings.Lines(reference) {
		if m := usageLine.FindStringSubmatch(line); m != nil {
			command = m[1][1:]
			lines = append(lines, command)
		} else if !strings.HasPrefix(line, "- `") {
			continue
		}
		names, _, _ := strings.Cut(line, "`:")
		for _, m := range flagName.FindAllStringSubmatch(names, -1) {
			lines = append(lines, command+" "+m[1]+"=0") // a valid value of every type
		}
	}
	return lines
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

func TestConfigKeys(t *testing.T) {
	t.Parallel()
	released, current := references(t, "config.md")
	checkKept(t, configKeys(released), configKeys(current))
}

var sharedGroup = regexp.MustCompile("(?m)^\\| `(\\S+)` .* It is configured like `(\\S+)`")

// configKeys returns each key with its type, including those of the groups that only refer to another group.
func configKeys(reference string) []string {
	keys := referenceRows(reference, 2)
	for _, m := range sharedGroup.FindAllStringSubmatch(reference, -1) {
		for _, key := range keys {
			if section, rest, ok := strings.Cut(key, "`"+m[2]+"."); ok {
				keys = append(keys, section+"`"+m[1]+"."+rest)
			}
		}
	}
	return keys
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	released, current := references(t, "metrics.md")
	checkKept(t, metrics(released), metrics(current))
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

// TestProtos compares the RPCs, fields and enum values, also of the private APIs that apidiff does not see.
func TestProtos(t *testing.T) {
	t.Parallel()
	var released, current []string
	for name := range strings.FieldsSeq(git(t, "ls-tree", "-r", "--name-only", releaseCommit)) {
		if strings.HasSuffix(name, ".proto") {
			released = append(released, declarations(git(t, "show", releaseCommit+":"+name))...)
		}
	}
	files := git(t, "ls-files", "--cached", "--others", "--exclude-standard", "*.proto")
	for name := range strings.FieldsSeq(files) {
		current = append(current, declarations(readCurrent(t, name))...)
	}
	checkKept(t, released, current)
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
