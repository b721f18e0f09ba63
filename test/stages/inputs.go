package main

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// product matches the files that every stage depends on, unless they are tests or Markdown.
var product = []string{"...", "-test/...", "-docs/...", "-.ci/...", "-.github/..."}

// guided are the packages whose tests run the commands and manifests of the guides. Their stages depend on those
// examples, and on no other text. Every other test that reads the docs is repeated by the stage pages.
var guided = []string{"examples/demo", "test/e2e", "test/cluster", "test/lifecycle", "test/release"}

// optIns are the environment variables that turn on tests with parts that no stage can install.
var optIns = []string{
	"ZTUNNEL_BIN", "ISTIO_CHARTS", "LINKERD_PROXY_BIN", "CONFORMANCE_DIR",
	"CHANCERY_TEST_AWSKMS", "CHANCERY_TEST_AZUREKMS", "CHANCERY_TEST_GCPKMS", "CHANCERY_TEST_FAKEKMS",
}

// hash identifies all that a stage's result depends on: its definition, its tools' recipes and its files. It does not
// depend on the machine, the directory or the commit.
func (s stage) hash(t *tree, recipes []byte) (string, error) {
	h := sha256.New()
	in := s.inputs(t)
	if err := json.NewEncoder(h).Encode(s); err != nil {
		return "", err
	}
	fmt.Fprintf(h, "%q\n", recipes)
	for _, name := range s.Settings {
		fmt.Fprintf(h, "%s=%q\n", name, os.Getenv(name))
	}
	for _, name := range optIns {
		if value := os.Getenv(name); value != "" && len(in.tested) > 0 {
			fmt.Fprintf(h, "%s=%q\n", name, value)
		}
	}
	files, err := listFiles(t.fs)
	if err != nil {
		return "", err
	}
	for _, name := range files {
		whole := in.has(name)
		examples := in.pages[path.Base(name)]
		if !whole && !examples {
			continue
		}
		content, err := readInput(t.fs, name)
		if err != nil {
			return "", err
		}
		if !whole {
			content = examplesOf(content)
		}
		fmt.Fprintf(h, "%s %x\n", name, sha256.Sum256(content))
	}
	return hex.EncodeToString(h.Sum(nil))[:20], nil
}

func readInput(root fs.FS, name string) ([]byte, error) {
	if target, err := fs.ReadLink(root, name); err == nil {
		return []byte("link to " + target), nil
	}
	return fs.ReadFile(root, name)
}

// inputs says which files a stage depends on.
type inputs struct {
	reads    []string
	tested   map[string]bool // the directories whose tests run
	imported map[string]bool // the directories that those tests import
	pages    map[string]bool // the Markdown files whose examples run
}

func (s stage) inputs(t *tree) inputs {
	in := inputs{s.Reads, map[string]bool{}, map[string]bool{}, map[string]bool{}}
	for _, step := range s.Steps {
		for _, test := range step.tests(t) {
			in.tested[test.dir] = true
			for _, page := range test.pages {
				in.pages[page] = in.pages[page] || slices.Contains(guided, test.dir)
			}
		}
	}
	for dir, p := range t.packages {
		if in.tested[dir] || matchesPath(s.Reads, dir) {
			for _, d := range t.withImports(slices.Concat(p.imports, p.testImports)) {
				in.imported[d.dir] = true
			}
		}
	}
	return in
}

func (in inputs) has(name string) bool {
	dir, _, isData := strings.Cut(name, "/testdata/")
	if !isData {
		dir = path.Dir(name)
	}
	isPage := path.Ext(name) == ".md" && !isData
	switch {
	case isPage:
		return slices.Contains(in.reads, everyPage)
	case matchesPath(in.reads, name) || in.tested[dir]:
		return true
	case strings.HasSuffix(name, "_test.go"):
		return false
	}
	return matchesPath(product, name) || in.imported[dir]
}

// everyPage, in stage.Reads, stands for the whole text of all Markdown files. No other pattern matches them.
const everyPage = "*.md"

// examplesOf returns the code blocks of a page, each after the heading of its section, by which tests find it.
func examplesOf(page []byte) []byte {
	var examples strings.Builder
	heading := ""
	inBlock := false
	for line := range strings.Lines(string(page)) {
		fence := strings.HasPrefix(strings.TrimSpace(line), "```")
		switch {
		case fence && !inBlock:
			examples.WriteString(heading + line)
		case inBlock:
			examples.WriteString(line)
		case strings.HasPrefix(line, "#"):
			heading = line
		}
		inBlock = inBlock != fence
	}
	return []byte(examples.String())
}
