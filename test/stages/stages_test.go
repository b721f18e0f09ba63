package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestEveryTestIsInAStage(t *testing.T) {
	for _, problem := range unassigned(must(readTree(os.DirFS(process.Root(t)))), stages) {
		t.Error(problem)
	}
}

func TestCICompilesNoOtherProjectsServer(t *testing.T) {
	script := string(must(os.ReadFile(filepath.Join(process.Root(t), installScript))))
	_, compiled, _ := strings.Cut(script, "\n# Compiled ")
	compiled, _, _ = strings.Cut(compiled, ";")
	tools := strings.FieldsFunc(compiled, func(r rune) bool { return strings.ContainsRune(" ,#\n", r) })
	if !slices.Contains(tools, "spire-server") {
		t.Fatalf("%s no longer lists the compiled tools: %q", installScript, tools)
	}
	for _, s := range must(choose(stages, []string{"ci"})) {
		for _, tool := range s.Tools {
			if slices.Contains(tools, tool) {
				t.Errorf("the stage %s needs %s", s.Name, tool)
			}
		}
	}
}

func TestMakeTestAndRaceCompileNoClientset(t *testing.T) {
	root := process.Root(t)
	tree := must(readTree(os.DirFS(root)))
	for _, stage := range must(choose(stages, []string{"quick", "race"})) {
		for _, s := range stage.Steps {
			args := slices.Concat([]string{"list", "-deps", "-test"}, s.buildFlags(), s.packagesByModule(tree)["."])
			list := exec.Command("go", args...)
			list.Dir = root
			list.Env = append(list.Environ(), stage.environment(s)...)
			if slices.Contains(strings.Fields(string(must(list.Output()))), "k8s.io/client-go/kubernetes") {
				t.Errorf("the stage %s compiles the clientset; put //go:build !noclientset into the file that needs it", stage.Name)
			}
		}
	}
}

func TestStagesUseTheReleaseOfCompat(t *testing.T) {
	if line := strings.Fields(string(must(os.ReadFile("../compat/releases.txt")))); line[1] != newestRelease {
		t.Errorf("test/compat has the release %s, and the stages %s", line[1], newestRelease)
	}
}

// sample is a repository with one product package, and tests of each kind.
func sample() fstest.MapFS {
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"go.mod":               "module " + module + "\ngo 1.27",
		"README.md":            "# Title\n",
		"docs/install/helm.md": "# Install\nProse.\n```sh\nhelm install\n```\n",
		"docs/other.md":        "# Other\n```sh\nls\n```\n",
		"ca/ca.go":             "package ca",
		"ca/ca_test.go":        "package ca\nfunc TestPlain(t *T) {}\nfunc TestLong(t *T) { size() }\nfunc Testament() {}",
		"ca/size_test.go":      "package ca\nfunc size() bool { return process.Full() }",
		"ca/page_test.go":      `package ca; func TestPage(t *T) { read("../docs/other.md") }`,
		"ca/cloud_test.go":     "//go:build cloud\n\npackage ca\nfunc TestCloud(t *T) {}",
		"test/tool/tool.go":    "package tool\nvar short = testing.Short()",
		"test/other/other.go":  "package other",
		"test/e2e/testdata/a":  "data",
		"test/e2e/e2e_test.go": `package e2e; import (
	"` + module + `/test/tool"
)
			const guide = "docs/install/helm.md"
			func TestGuide(t *T) { read(guide); tool.Start() }`,
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return files
}

func TestUnassignedTestsAreFound(t *testing.T) {
	tree := must(readTree(sample()))
	ca := []string{"ca/..."}
	rest := []step{{Packages: ca, Short: true}, {Packages: ca, Tags: []string{"cloud"}, Kind: taggedTests},
		{Packages: ca, Kind: longTests, Long: true}}
	for name, c := range map[string]struct {
		steps []step
		want  string
	}{
		"complete":       {append(rest, step{Packages: e2e}), ""},
		"a package":      {rest, "test/e2e TestGuide is in no stage"},
		"only -short":    {append(rest, step{Packages: e2e, Short: true}), "test/e2e TestGuide is in no stage"},
		"only a subtest": {append(rest, step{Packages: e2e, Only: []string{"TestGuide/a"}}), "test/e2e TestGuide is in no stage"},
		"all but one":    {append(rest, step{Packages: e2e, Except: []string{"TestGuide/a"}}), "test/e2e TestGuide is in no stage"},
		"a build tag":    {[]step{{Packages: []string{"..."}, Long: true}}, "ca TestCloud is in no stage"},
		"a long form":    {[]step{{Packages: []string{"..."}, Tags: []string{"cloud"}}}, "ca TestLong is in no stage"},
		"an old name": {append(rest, step{Packages: e2e, Except: []string{"TestGone"}}),
			"the stage s names TestGone, which is no test"},
	} {
		if got := strings.Join(unassigned(tree, []stage{{Name: "s", Steps: c.steps}}), "\n"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestATestThatNeedsAToolMustBeInItsStage(t *testing.T) {
	tree := must(readTree(sample()))
	skipped := map[string]string{"test/e2e TestGuide/peer": process.OtherStage + "spire", "ca TestPlain": "needs a cloud"}
	spire := []string{"spire"}
	for name, c := range map[string]struct {
		stage stage
		want  int
	}{
		"the test":        {stage{Tools: spire, Steps: []step{{Packages: e2e}}}, 0},
		"the subtest":     {stage{Tools: spire, Steps: []step{{Packages: e2e, Only: []string{"TestGuide/p.*"}}}}, 0},
		"another subtest": {stage{Tools: spire, Steps: []step{{Packages: e2e, Only: []string{"TestGuide/p"}}}}, 1},
		"another package": {stage{Tools: spire, Steps: []step{{Packages: []string{"ca"}}}}, 1},
		"another tool":    {stage{Tools: []string{"istio"}, Steps: []step{{Packages: e2e}}}, 1},
	} {
		if got := abandoned(tree, []stage{c.stage}, skipped); len(got) != c.want {
			t.Errorf("a stage with %s: got %q, want %d problems", name, got, c.want)
		}
	}
}

func TestALongTestThatNeedsAToolMustBeInALongStage(t *testing.T) {
	skipped := map[string]string{"ca TestLong": process.OtherStage + "bao"}
	for long, want := range map[bool]int{false: 1, true: 0} {
		with := stage{Tools: []string{"bao"}, Steps: []step{{Packages: []string{"ca"}, Long: long}}}
		if got := abandoned(must(readTree(sample())), []stage{with}, skipped); len(got) != want {
			t.Errorf("long %t: got %q, want %d problems", long, got, want)
		}
	}
}

func TestSkippedEverywhere(t *testing.T) {
	got := skippedEverywhere([]*result{
		{tally: tally{Skipped: map[string]string{"a": process.OtherStage + "x", "b": process.OtherStage + "x"}}},
		{tally: tally{Passed: []string{"a"}, Skipped: map[string]string{"b": "needs a cloud"}}},
		{tally: tally{Skipped: map[string]string{"b": "not under -short"}}},
	})
	if want := map[string]string{"b": "needs a cloud"}; !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAnEditRepeatsOnlyTheStagesThatDependOnIt(t *testing.T) {
	stages := []stage{
		{Name: "ca", Steps: []step{{Packages: []string{"ca"}}}},
		{Name: "e2e", Steps: []step{{Packages: e2e}}},
		{Name: "lint", Reads: []string{"..."}},
		{Name: "docs", Reads: []string{"...", everyPage}},
	}
	hashes := func(files fstest.MapFS) (all []string) {
		for _, s := range stages {
			all = append(all, must(s.hash(must(readTree(files)), nil)))
		}
		return all
	}
	before := hashes(sample())
	for _, c := range []struct{ file, added, want string }{
		{"ca/ca.go", "\n// A comment.", "ca e2e lint docs"},
		{"ca/new.go", "package ca", "ca e2e lint docs"},
		{"deploy/chart.yaml", "a: b", "ca e2e lint docs"},
		{"ca/size_test.go", "\n// A comment.", "ca lint docs"},
		{"test/tool/tool.go", "\n// A comment.", "e2e lint docs"},
		{"test/e2e/testdata/a", "more", "e2e lint docs"},
		{"test/other/other.go", "\n// A comment.", "lint docs"},
		{".github/workflows/ci.yaml", "a: b", "lint docs"},
		{"README.md", "Prose.", "docs"},
		{"docs/new.md", "# New", "docs"},
		{"docs/other.md", "```sh\npwd\n```\n", "docs"},
		{"docs/install/helm.md", "## More\nProse.\n", "docs"},
		{"docs/install/helm.md", "```sh\nhelm test\n```\n", "e2e docs"},
		{"bin/chancery", "built", ""},
		{"log.txt", "the output of make", ""},
		{"ca/.ca.go.swp", "an editor's", ""},
	} {
		files := sample()
		changed := []string{}
		if files[c.file] == nil {
			files[c.file] = &fstest.MapFile{}
		}
		files[c.file].Data = append(files[c.file].Data, c.added...)
		for i, hash := range hashes(files) {
			if hash != before[i] {
				changed = append(changed, stages[i].Name)
			}
		}
		if got := strings.Join(changed, " "); got != c.want {
			t.Errorf("%q in %s repeats %q, want %q", c.added, c.file, got, c.want)
		}
	}
}

// checkout is a runner in a directory of its own, with a script in place of the tools' installer.
type checkout struct {
	*testing.T
	runner
}

func newCheckout(t *testing.T, stages ...stage) *checkout {
	t.Setenv("CI", "")
	w := &checkout{t, runner{root: t.TempDir(), stages: stages, results: store(t.TempDir())}}
	w.write("go.mod", "module "+module+"\ngo 1.27\n")
	w.write(installScript, `if [[ $1 == --recipe ]]; then [[ $# == 1 ]] || cat .version; else [[ $1 != missing ]]; fi`)
	w.write(".version", "1")
	w.write(linkScript, string(must(os.ReadFile("link.sh"))))
	w.linked = filepath.Join(t.TempDir(), "a user's cache")
	return w
}

func (w *checkout) write(name, text string) {
	name = filepath.Join(w.root, name)
	must(0, os.MkdirAll(filepath.Dir(name), 0o700))
	must(0, os.WriteFile(name, []byte(text), 0o600))
}

// expect runs a command, and checks whether it succeeds and which stages it runs. It returns the output.
func (w *checkout) expect(command string, succeeds bool, ran ...string) string {
	w.Helper()
	var out strings.Builder
	w.tree = must(readTree(os.DirFS(w.root)))
	w.out = &out
	args := strings.Fields(command)
	if err := w.do(w.Context(), args[0], args[1:]); (err == nil) != succeeds {
		w.Errorf("%s: got the error %v:\n%s", command, err, &out)
	}
	for _, s := range w.stages {
		if got := strings.Contains(out.String(), "== "+s.Name+":"); got != slices.Contains(ran, s.Name) {
			w.Errorf("%s: ran the stage %s: %t:\n%s", command, s.Name, got, &out)
		}
	}
	return out.String()
}

func shell(name, suite, command string, tools ...string) stage {
	return stage{Name: name, Suite: suite, Tools: tools, Steps: []step{{Command: command}}}
}

func TestASecondRunDoesOnlyWhatIsMissing(t *testing.T) {
	w := newCheckout(t, shell("a", "ci", "test -e .works"), shell("b", "full", "true", "tool"), shell("c", "bench", "true"))
	w.expect("check full", false)
	w.expect("finish full", false, "a", "b")
	w.write(".works", "")
	w.expect("finish full", true, "a")
	w.expect("finish full", true)
	w.expect("run ci", true, "a")
	w.expect("run full -ci", true, "b")
	w.write(".version", "2")
	w.expect("finish full", true, "b")

	// The results count in another directory, as on another machine.
	elsewhere := filepath.Join(t.TempDir(), "clone")
	must(0, os.Rename(w.root, elsewhere))
	w.root = elsewhere
	w.expect("check full", true)
	var matrix []map[string]string
	must(0, json.Unmarshal([]byte(w.expect("list full", true)), &matrix))
	if len(matrix) != 2 || must(w.results.load(matrix[1]["stage"], matrix[1]["hash"])).Stage != "b" {
		t.Errorf("the matrix is %v", matrix)
	}

	// A later failure under the same hash ends the pass.
	must(0, os.Remove(filepath.Join(w.root, ".works")))
	w.expect("run a", false, "a")
	w.expect("check full", false)
	w.expect("run nothing", false)
	w.expect("check -a", false)
}

func TestARunEndsAfterAllFailuresOfOneStage(t *testing.T) {
	failing := stage{Name: "failing", Suite: "ci", Steps: []step{{Command: "false"}, {Packages: []string{"..."}}}}
	w := newCheckout(t, failing, shell("later", "ci", "true"))
	for _, dir := range []string{"p", "q"} {
		w.write(dir+"/p_test.go", `package p; import "testing"
			func TestA(t *testing.T) { t.Error("wrong") }
			func TestB(t *testing.T) { t.Error("wrong") }`)
	}
	w.expect("run later", true, "later")
	out := w.expect("run ci", false, "failing")
	if !regexp.MustCompile(`\nfailing +FAILED.*\nlater +not run.*\n\ntests: 0 passed, 4 failed`).MatchString(out) {
		t.Errorf("the end must show four failures and no pass:\n%s", out)
	}
}

func TestLaterSetUpsAndBackgroundStagesRunBesideAStageAndYieldToIt(t *testing.T) {
	const priority = `echo $(nice) >.$NAME`
	waiting := shell("waiting", "ci", "until test -s .set-up -a -s .background; do sleep .01; done; NAME=waiting; "+priority)
	later := shell("later", "ci", "NAME=later; "+priority)
	later.Steps = append(later.Steps, step{Command: "NAME=set-up; " + priority, Early: true})
	idle := shell("background", "ci", "NAME=background; "+priority)
	idle.Lane = background
	w := newCheckout(t, waiting, later, idle)
	w.expect("run ci", true, "waiting", "later", "background")
	nice := func(name string) int {
		return must(strconv.Atoi(strings.TrimSpace(string(must(os.ReadFile(filepath.Join(w.root, "."+name)))))))
	}
	own := nice("waiting") // this test may have a low priority itself
	low := min(own+15, 19)
	if got := []int{nice("later"), nice("set-up"), nice("background")}; !slices.Equal(got, []int{own, low, low}) {
		t.Errorf("beside a stage with the niceness %d, a later one, its set-up and a background stage have %d", own, got)
	}
	if w.expect("run background", true, "background"); nice("background") != own {
		t.Error("a background stage yields although it runs alone")
	}
}

func TestAFailureStopsTheStageBesideIt(t *testing.T) {
	idle := shell("background", "ci", "until test -e .started; do sleep .01; done; false")
	idle.Lane = background
	w := newCheckout(t, shell("endless", "ci", "touch .started; exec sleep infinity"), idle, shell("later", "ci", "true"))
	out := w.expect("run ci", false, "endless", "background")
	if !regexp.MustCompile(`\nendless +not run.*\nbackground +FAILED.*\nlater +not run`).MatchString(out) {
		t.Errorf("only the failed stage may have a result:\n%s", out)
	}
}

func TestOnlyTestsThatStartNoProcessAreCached(t *testing.T) {
	w := newCheckout(t, stage{Name: "a", Suite: "ci", Steps: []step{{Packages: []string{"..."}}}})
	const test = `package p; import ("testing"; %q); func Test(t *testing.T) { _ = %s }`
	w.write("tool/tool.go", `package tool; import "os/exec"; func Start() error { return exec.Command("true").Run() }`)
	w.write("plain/p_test.go", fmt.Sprintf(test, "os", "os.Args"))
	w.write("direct/p_test.go", fmt.Sprintf(test, "os/exec", `exec.Command("true").Run()`))
	w.write("helped/p_test.go", fmt.Sprintf(test, module+"/tool", "tool.Start()"))
	w.expect("run a", true, "a")
	out := w.expect("run a", true, "a")
	if strings.Count(out, "(cached)") != 1 || !strings.Contains(out, "/plain\t(cached)") {
		t.Errorf("only plain should be cached:\n%s", out)
	}
	if !strings.Contains(out, "tests: 3 passed") {
		t.Errorf("a cached test should count:\n%s", out)
	}
}

func TestATestIsLinkedInTheSetUpAndAgainAfterAChange(t *testing.T) {
	w := newCheckout(t)
	list := step{Command: fmt.Sprintf(`find "%s" -type f -printf 'linked %%i %%T@\n'`, w.linked)}
	w.stages = []stage{{Name: "a", Suite: "ci", Steps: []step{list, {Packages: []string{"..."}}, list}}}
	w.write("lib/lib.go", "package lib; var Works = true")
	w.write("p/p_test.go", `package p; import ("testing"; "`+module+`/lib")
		func Test(t *testing.T) { if !lib.Works { t.Fail() } }`)
	out := w.expect("run a", true, "a") + w.expect("run a", true, "a")
	if seen := regexp.MustCompile(`\nlinked .*`).FindAllString(out, -1); len(seen) != 4 || len(slices.Compact(seen)) != 1 {
		t.Errorf("the same binary should exist before and after each run of the test:\n%s", out)
	}
	w.write("lib/lib.go", "package lib; var Works = false")
	w.expect("run a", false, "a")
}

func TestAWaitShowsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{stage: stage{Name: "a"}}
		time.AfterFunc(30*time.Second, func() { fmt.Fprint(&j.latest, "one\n  two\n") })
		var out strings.Builder
		stop := showProgress(&out, j)
		time.Sleep(50 * time.Second)
		stop()
		if want := "[0:20] a: setting up\n[0:40] a: two\n"; out.String() != want {
			t.Errorf("got %q, want %q", &out, want)
		}
	})
}

func TestABuildWithProgressKeepsItsErrors(t *testing.T) {
	build := exec.Command("sh", "../progress.sh", "sh", "-c", `seq -f example/p%g 150; echo "a.go:1: wrong"; exit 3`)
	out, _ := build.CombinedOutput()
	if code := build.ProcessState.ExitCode(); code != 3 || string(out) != "  compiling package 100\na.go:1: wrong\n" {
		t.Errorf("got the exit code %d and %q", code, out)
	}
}

func TestOnlyCIRequiresTools(t *testing.T) {
	w := newCheckout(t, shell("a", "ci", fmt.Sprintf("echo tools=$%s root=$%s", testenv.RequireTools, testenv.RequireRoot)))
	for ci, want := range map[string]string{"": "tools=false root=false", "true": "tools=true root=false"} {
		t.Setenv("CI", ci)
		if out := w.expect("run a", true, "a"); !strings.Contains(out, want) {
			t.Errorf("with CI=%s, want %s:\n%s", ci, want, out)
		}
	}
}

func TestAnIncompleteRunIsNoPass(t *testing.T) {
	w := newCheckout(t, shell("a", "ci", "true", "missing"), shell("b", "ci", "echo x >>LICENSE"))
	out := w.expect("run ci", true, "a", "b")
	for _, want := range []string{"a tool is missing", "its files changed while it ran"} {
		if !strings.Contains(out, want) {
			t.Errorf("the output does not say %q:\n%s", want, out)
		}
	}
	w.expect("finish ci", false, "a", "b")
	t.Setenv("CI", "true")
	w.expect("run a", false, "a")
}

func TestAStageRunsTheTestsThatItSelects(t *testing.T) {
	w := newCheckout(t, stage{Name: "a", Suite: "ci", Steps: []step{{
		Packages: []string{"..."}, Only: []string{"TestA/one|two", "TestB"}, Long: true,
		Except: []string{"Test.*/.*/other", "TestA/two"},
	}}})
	w.write("p/p_test.go", `package p; import ("os"; "testing")
		func TestA(t *testing.T) {
			t.Run("one", func(t *testing.T) { if os.Getenv("CHANCERY_FULL") == "" { t.Fail() } })
			t.Run("two", (*testing.T).Fail)
			t.Run("three", (*testing.T).Fail)
		}
		func TestB(t *testing.T) { if os.Getenv("PEER") != "" { t.Skip("`+process.OtherStage+`peer") } }
		func TestBB(t *testing.T) { t.Fail() }`)
	if out := w.expect("run a", true, "a"); !strings.Contains(out, "tests: 3 passed, 0 failed, 0 skipped") {
		t.Errorf("TestA, TestA/one and TestB should have run:\n%s", out)
	}
	t.Setenv("GOFLAGS", "-list=Nothing") // the caller's flags select nothing
	t.Setenv("PEER", "1")
	w.expect("finish a", true)
	t.Setenv("ZTUNNEL_BIN", "ztunnel") // turns on more tests
	if out := w.expect("finish a", false, "a"); !strings.Contains(out, "p TestB needs the tool peer, and is in no stage") {
		t.Errorf("TestB should be named:\n%s", out)
	}
}
