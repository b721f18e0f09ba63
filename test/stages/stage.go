package main

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// stage is a group of checks that installs its own tools, and takes at most stageLimit on two cores.
type stage struct {
	Name   string
	Suite  string   // the smallest suite that has it
	Tools  []string // as test/tools/install.sh names them
	Root   bool     // some of its tests skip without root
	Binary bool     // it needs bin/chancery
	Steps  []step

	// Lane says what a stage of CI may run beside; see schedule.go.
	Lane lane

	// Reads are patterns of the files that it depends on, besides the product and its test packages.
	Reads []string
	// Settings are the environment variables that change what it does.
	Settings []string

	covers string
}

// step runs Go tests or a shell command. If it has both, the command runs those tests.
type step struct {
	Command string
	// Early marks a command that builds something. It runs in the set-up.
	Early bool

	Packages []string // directories, where "a/..." includes all below a; "-" in front excludes
	Only     []string // tests, each a pattern with one part for each level of subtests; nil selects all
	Except   []string // likewise
	Kind     kind
	Short    bool
	Long     bool          // selects the long forms
	Race     bool          // with Short, it leaves out the packages in which nothing is concurrent
	Repeat   bool          // runs each test many times; see repeat.go
	Overtime time.Duration // added to stageLimit, for one test that cannot be split
	Tags     []string
	Flags    []string // more flags of go test
	Env      []string // in which $ROOT is the repository's directory
}

// kind selects tests by what their source shows.
type kind string

const (
	anyTest        kind = ""
	longTests      kind = "with a long form"
	docsTests      kind = "reading the docs"
	shortenedTests kind = "left out or shortened by quickTests"
	taggedTests    kind = "behind a build tag"
	noPluginsTag        = "kustomize_disable_go_plugin_support"
)

// matchesPath reports whether a path is selected by patterns such as those of step.Packages. The last match decides.
func matchesPath(patterns []string, name string) (selected bool) {
	for _, pattern := range patterns {
		pattern, excluded := strings.CutPrefix(pattern, "-")
		matches, _ := path.Match(pattern, name)
		if dir, ok := strings.CutSuffix(pattern, "..."); ok {
			matches = strings.HasPrefix(name+"/", dir)
		}
		if matches {
			selected = !excluded
		}
	}
	return selected
}

// matchTest compares a test's name with a pattern, level by level. With whole, the pattern has no more levels than the
// name, so it applies to all of the test's subtests.
func matchTest(pattern, name string) (matches, whole bool) {
	parts := strings.Split(pattern, "/")
	levels := strings.Split(name, "/")
	for i := range min(len(parts), len(levels)) {
		if ok, _ := regexp.MatchString(anchored(parts[i]), levels[i]); !ok {
			return false, false
		}
	}
	return true, len(parts) <= len(levels)
}

func anchored(part string) string { return "^(?:" + part + ")$" }

// flagValue turns patterns into the value of -run or -skip. Those with fewer levels come first, because go test stops at
// the first pattern that matches, and skips nothing if that one has more levels than the test's name.
func flagValue(patterns []string) string {
	var all []string
	byLevels := func(a, b string) int { return strings.Count(a, "/") - strings.Count(b, "/") }
	for _, pattern := range slices.SortedStableFunc(slices.Values(patterns), byLevels) {
		parts := strings.Split(pattern, "/")
		for i := range parts {
			parts[i] = anchored(parts[i])
		}
		all = append(all, strings.Join(parts, "/"))
	}
	return strings.Join(all, "|")
}

// runs reports whether the step runs any of a test or subtest, and whether it runs all of it.
func (s step) runs(test *test, name string) (some, all bool) {
	if !matchesPath(s.Packages, test.dir) || !s.builds(test) || !s.isOfKind(test) {
		return false, false
	}
	some = s.Only == nil
	all = s.Only == nil
	for _, pattern := range s.Only {
		matches, whole := matchTest(pattern, name)
		some = some || matches
		all = all || whole
	}
	for _, pattern := range s.Except {
		matches, whole := matchTest(pattern, name)
		some = some && !whole
		all = all && !matches
	}
	return some, all
}

func (s step) builds(test *test) bool {
	return test.build == nil || test.build.Eval(func(tag string) bool {
		implied := map[string]bool{"linux": true, "unix": true, "race": s.Race, "cgo": s.needsCgo()}
		return slices.Contains(s.Tags, tag) || implied[tag]
	})
}

func (s step) needsCgo() bool { return s.Race || slices.Contains(s.Tags, "pkcs11") }

func (s step) isOfKind(test *test) bool {
	switch s.Kind {
	case longTests:
		return test.long
	case docsTests:
		return test.readsDocs
	case shortenedTests:
		_, inQuick := quickTests.runs(test, test.name)
		return test.shortens || !inQuick
	case taggedTests:
		return !(step{}).builds(test)
	}
	return true
}

// tests returns the tests of which the step runs at least a part.
func (s step) tests(t *tree) (selected []*test) {
	for _, dir := range t.dirs() {
		if !matchesPath(s.Packages, dir) || (s.Race && s.Short && !t.packages[dir].concurrent) {
			continue
		}
		for _, test := range t.packages[dir].tests {
			if some, _ := s.runs(test, test.name); some {
				selected = append(selected, test)
			}
		}
	}
	return selected
}

// buildFlags returns the flags that decide how the step's tests are compiled.
func (s step) buildFlags() []string {
	flags := []string{"-tags=" + strings.Join(append([]string{noPluginsTag}, s.Tags...), ",")}
	if s.Race {
		flags = append(flags, "-race")
	}
	return flags
}

// testFlags returns the flags that select and run the step's tests. If they yield, their time depends on the other
// stages, so the timeout is twice as long.
func (s step) testFlags(t *tree, yields bool) []string {
	timeout := stageLimit + s.Overtime
	if yields {
		timeout *= 2
	}
	flags := []string{"-json", "-timeout=" + timeout.String()}
	only := s.Only
	if only == nil && s.Kind != anyTest {
		for _, test := range s.tests(t) {
			only = append(only, test.name)
		}
	}
	if only != nil {
		flags = append(flags, "-run="+flagValue(only))
	}
	if s.Except != nil {
		flags = append(flags, "-skip="+flagValue(s.Except))
	}
	if s.Short {
		flags = append(flags, "-short")
	}
	return append(flags, s.Flags...)
}

// packagesByModule returns the arguments of the go command for each module, by its directory.
func (s step) packagesByModule(t *tree) map[string][]string {
	all := map[string][]string{}
	for _, test := range s.tests(t) {
		module := t.packages[test.dir].module
		arg := "./" + strings.TrimPrefix(strings.TrimPrefix(test.dir, module), "/")
		if !slices.Contains(all[module], arg) {
			all[module] = append(all[module], arg)
		}
	}
	return all
}
