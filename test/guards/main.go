// Guards fails for each guard that no test enters, unless exceptions.txt gives the reason. Run it in the repository's
// root, or with `make stage STAGE=guards`.
//
// A guard is a condition that refuses a caller, a certificate or a signed message. Here, that is every branch of the
// guarded files that returns an error or a denial, unless it only passes on the failure of a function that checks
// nothing. A new error at the end of a function counts too. Predicates that return false do not. Coverage shows that a
// test provokes a refusal, but not that the test would notice its absence: to see that, remove the guard once.
package main

import (
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/tools/cover"
)

const module = "github.com/chancery-project/chancery/"

// guarded matches the files that decide who gets a certificate, and what is trusted.
var guarded = []string{
	"trust/*.go", "ca/*.go", "ca/lint/*.go", "ca/pkcs10/*.go", "sds/*.go", "admin/access/*.go", "sync/client/pinned*.go",
	"csr/*.go", "csr/signing/*.go", "csr/satoken/*.go", "csr/podauth/*.go", "agent/attestor.go", "agent/csi/*.go",
	"server/adminapi/scope/*.go", "mesh/meshserver/scope_rules.go", "mesh/meshagent/volumes.go",
}

//go:embed exceptions.txt
var exceptions string

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	files, err := coverage()
	if err != nil {
		return err
	}
	entered := map[string]bool{}
	for _, f := range files {
		name := strings.TrimPrefix(f.FileName, module)
		if !slices.ContainsFunc(guarded, func(pattern string) bool { ok, _ := path.Match(pattern, name); return ok }) {
			continue
		}
		source, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		guards, err := findGuards(name, source)
		if err != nil {
			return err
		}
		for _, g := range guards {
			entered[g.name] = slices.ContainsFunc(f.Blocks, g.isEnteredIn)
		}
	}
	reasons := parseExceptions(exceptions)
	fmt.Printf("%d guards, of which %d are listed as exceptions\n", len(entered), len(reasons))
	return judge(entered, reasons)
}

// coverage runs the quick tests of the guarded packages, which need no tools.
func coverage() ([]*cover.Profile, error) {
	dir, err := os.MkdirTemp("", "guards")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	profile := filepath.Join(dir, "cover.out")
	var packages []string
	for _, pattern := range guarded {
		if files, _ := filepath.Glob(pattern); files == nil {
			return nil, fmt.Errorf("no file matches %s", pattern)
		}
		packages = append(packages, "./"+path.Dir(pattern))
	}
	args := []string{
		"test", "-short", "-tags=noclientset", "-coverprofile=" + profile, "-coverpkg=" + strings.Join(packages, ","),
	}
	out, err := exec.Command("go", append(args, packages...)...).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("running the tests: %w\n%s", err, out)
	}
	return cover.ParseProfiles(profile)
}

func (g guard) isEnteredIn(b cover.ProfileBlock) bool {
	at := []int{g.position.Line, g.position.Column}
	started := slices.Compare([]int{b.StartLine, b.StartCol}, at) <= 0
	ended := slices.Compare([]int{b.EndLine, b.EndCol}, at) <= 0
	return b.Count > 0 && started && !ended
}

// parseExceptions returns the reason of each listed guard: the comment at the start of its paragraph.
func parseExceptions(text string) map[string]string {
	reasons := map[string]string{}
	for paragraph := range strings.SplitSeq(text, "\n\n") {
		reason := ""
		for line := range strings.Lines(paragraph) {
			if comment, ok := strings.CutPrefix(line, "#"); ok {
				reason += comment
			} else if name := strings.TrimSpace(line); name != "" {
				reasons[name] = strings.TrimSpace(reason)
			}
		}
	}
	return reasons
}

// judge also reports an exception whose guard is gone, because it could hide a later one. An exception may be entered:
// a race can do that in one run and not in the next.
func judge(entered map[string]bool, reasons map[string]string) error {
	var problems []error
	for _, name := range slices.Sorted(maps.Keys(entered)) {
		if !entered[name] && reasons[name] == "" {
			problems = append(problems, errors.New("no test enters "+name))
		}
	}
	if problems != nil {
		problems = append(problems, errors.New("add tests, or give the reasons in test/guards/exceptions.txt"))
	}
	for _, name := range slices.Sorted(maps.Keys(reasons)) {
		if _, exists := entered[name]; !exists {
			problems = append(problems, errors.New("remove from test/guards/exceptions.txt: "+name))
		}
	}
	return errors.Join(problems...)
}
