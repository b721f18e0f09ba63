package docs

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// page is a parsed Markdown file.
type page struct {
	path    string   // relative to the repository
	prose   string   // the text outside fenced blocks
	anchors []string // of the headings; the first is the title's
	blocks  []block
}

// block is a fenced sh block.
type block struct {
	line   int
	script string
	output string // what the page says that it prints
	skip   string // why it is not run
	fails  bool   // its last command must fail
	newDev bool
	newDir bool
	config string // added to server.yaml if newDir is set
	host   string // "a new" or "an installed" if the block starts a session on such a host
	ttl    string // of the new server's SVIDs, if the default is too short
}

var (
	skipOne    = regexp.MustCompile(`<!-- not run here: (.+) -->`)
	skipRest   = regexp.MustCompile(`<!-- no block below is run here: (.+) -->`)
	newDir     = regexp.MustCompile(`<!-- run in a new directory(?:, with config: (.+))? -->`)
	onHost     = regexp.MustCompile(`<!-- run on (a new|an installed) host -->`)
	withTTL    = regexp.MustCompile(`<!-- run with SVIDs of (\w+) -->`)
	heading    = regexp.MustCompile(`^#+ (.*)`)
	notInSlug  = regexp.MustCompile(`[^\pL\pN _-]`)
	inlineCode = regexp.MustCompile("`([^`]+)`")
	link       = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	namedTest  = regexp.MustCompile(`([a-z][a-z0-9/]*): (Test\w+)`)
)

func parse(path, text string) *page {
	p := &page{path: path}
	var next block
	var fenced bool
	var language, indent, rest string
	seen := map[string]int{}
	for i, line := range strings.Split(text, "\n") {
		before, after, fence := strings.Cut(line, "```")
		switch fence = fence && strings.TrimSpace(before) == ""; {
		case fence && !fenced:
			fenced = true
			language = after
			indent = before
			next.line = i + 1
		case fence:
			fenced = false
			if slices.Contains([]string{"sh", "bash", "shell", ""}, language) {
				if language == "" {
					next.skip = "no language"
				} else if rest != "" {
					next.skip = rest
				}
				p.blocks = append(p.blocks, next)
			} else if language == "text output" {
				p.blocks[len(p.blocks)-1].output = next.script
			}
			next = block{}
		case fenced:
			next.script += strings.TrimPrefix(line, indent) + "\n"
		default:
			p.prose += line + "\n"
			next.newDev = next.newDev || strings.Contains(line, "`chancery dev")
			next.fails = next.fails || strings.Contains(line, "<!-- this fails -->")
			if m := skipOne.FindStringSubmatch(line); m != nil {
				next.skip = m[1]
			} else if m := skipRest.FindStringSubmatch(line); m != nil {
				rest = m[1]
			} else if m := newDir.FindStringSubmatch(line); m != nil {
				next.newDir = true
				next.config = m[1]
			} else if m := onHost.FindStringSubmatch(line); m != nil {
				next.host = m[1]
			} else if m := withTTL.FindStringSubmatch(line); m != nil {
				next.ttl = m[1]
			} else if m := heading.FindStringSubmatch(line); m != nil {
				slug := strings.ReplaceAll(notInSlug.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
				anchor := slug
				if seen[slug] > 0 {
					anchor += "-" + strconv.Itoa(seen[slug])
				}
				seen[slug]++
				p.anchors = append(p.anchors, anchor)
			}
		}
	}
	return p
}

// pages returns the repository's Markdown files by path.
func pages(t *testing.T) map[string]*page {
	t.Helper()
	root := os.DirFS(process.Root(t))
	all := map[string]*page{}
	err := fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && path != "." && (d.Name()[0] == '.' || d.Name() == "testdata") {
			return fs.SkipDir
		}
		if filepath.Ext(path) == ".md" {
			var data []byte
			data, err = fs.ReadFile(root, path)
			all[path] = parse(path, string(data))
		}
		return err
	})
	if err != nil || all["README.md"] == nil {
		t.Fatalf("reading the pages: found %d, error %v", len(all), err)
	}
	return all
}

// readFile returns a file of the repository.
func readFile(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(process.Root(t), path))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func TestParse(t *testing.T) {
	p := parse("x.md", strings.ReplaceAll(`# A 'b': c
1. On 'chancery dev':
   '''sh
   # no heading
   '''
# A b c
<!-- not run here: one -->
'''sh
'''
<!-- run in a new directory, with config: a: b -->
'''sh
'''
<!-- no block below is run here: all -->
'''yaml
'''
<!-- run with SVIDs of 1m -->
'''sh
'''
'''text output
a
'''`, "'", "`"))
	want := []block{
		{line: 3, script: "# no heading\n", newDev: true}, {line: 8, skip: "one"},
		{line: 11, newDir: true, config: "a: b"}, {line: 17, skip: "all", ttl: "1m", output: "a\n"},
	}
	if !slices.Equal(p.blocks, want) || !slices.Equal(p.anchors, []string{"a-b-c", "a-b-c-1"}) {
		t.Errorf("blocks %+v, anchors %q", p.blocks, p.anchors)
	}
}

func TestLinks(t *testing.T) {
	all := pages(t)
	for _, p := range all {
		for _, m := range link.FindAllStringSubmatch(inlineCode.ReplaceAllString(p.prose, ""), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			file, anchor, _ := strings.Cut(m[1], "#")
			target := p.path
			if file != "" {
				target = filepath.Join(filepath.Dir(p.path), file)
			}
			if _, err := os.Stat(filepath.Join(process.Root(t), target)); err != nil {
				t.Errorf("%s: link to missing file %s", p.path, m[1])
			} else if to := all[target]; anchor != "" && to != nil && !slices.Contains(to.anchors, anchor) {
				t.Errorf("%s: link to missing heading %s", p.path, m[1])
			}
		}
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	const index = "docs/README.md"
	all := pages(t)
	for path := range all {
		name, ok := strings.CutPrefix(path, "docs/")
		if ok && strings.Contains(name, "/") && !strings.Contains(all[index].prose, "("+name+")") {
			t.Errorf("%s does not link to %s", index, path)
		}
	}
}

// The manual's directories are the groups of its index.
func TestEachGroupHasItsOwnDirectory(t *testing.T) {
	groups := map[string]string{} // by directory
	for _, section := range strings.Split(readFile(t, "docs/README.md"), "\n## ")[1:] {
		group, text, _ := strings.Cut(section, "\n")
		own := ""
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			dir := filepath.Dir(m[1])
			own = cmp.Or(own, dir)
			groups[dir] = cmp.Or(groups[dir], group)
			if dir != ".." && (dir != own || groups[dir] != group) {
				t.Errorf("the group %q lists %s, which is not in a directory of that group alone", group, m[1])
			}
		}
	}
	for path := range pages(t) {
		if strings.HasPrefix(path, "docs/reference/") != lookUpTable.MatchString(path) {
			t.Errorf("%s: docs/reference is for the look-up tables, and only for them", path)
		}
	}
}

func TestSkipReasonsNameRealTests(t *testing.T) {
	for _, p := range pages(t) {
		for _, b := range p.blocks {
			for _, m := range namedTest.FindAllStringSubmatch(b.skip, -1) {
				files, _ := filepath.Glob(filepath.Join(process.Root(t), m[1], "*_test.go"))
				if !slices.ContainsFunc(files, func(file string) bool {
					data, _ := os.ReadFile(file)
					return strings.Contains(string(data), "\nfunc "+m[2]+"(")
				}) {
					t.Errorf("%s:%d: %s has no %s", p.path, b.line, m[1], m[2])
				}
			}
		}
	}
}
