package house

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/chancery-project/chancery"

// maxFunction is the longest allowed function, in lines.
const maxFunction = 80

// pkg is what `go list -json` says of a package.
type pkg struct {
	ImportPath, Dir  string
	Imports, GoFiles []string
}

func (p pkg) dir() string { return strings.TrimPrefix(strings.TrimPrefix(p.ImportPath, module), "/") }

func packages(t *testing.T) []pkg {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Dir,Imports,GoFiles", module+"/...")
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var all []pkg
	for dec := json.NewDecoder(out); ; {
		var p pkg
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	if err := cmd.Wait(); err != nil {
		t.Fatal(err)
	}
	if len(all) < 10 {
		t.Fatalf("only %d packages found", len(all))
	}
	return all
}

// layers lists the other layers that each layer may import. Every layer may also import "lib", and all but that
// one "shared".
var layers = map[string][]string{
	"lib":      {},
	"shared":   {},
	"api":      {},
	"trust":    {},
	"ca":       {"trust"},
	"policy":   {"trust", "api"},
	"rotate":   {"ca", "policy", "trust", "api"},
	"csr":      {"ca", "policy", "trust", "api"},
	"sds":      {"ca", "policy", "trust", "api"},
	"internal": {"csr", "sds", "rotate", "ca", "policy", "trust", "api"},
	"cmd":      {"internal", "csr", "sds", "rotate", "ca", "policy", "trust", "api"},
	"test":     {"cmd", "internal", "csr", "sds", "rotate", "ca", "policy", "trust", "api"},
}

// shared are the internal packages outside internal/lib that import no other layer.
var shared = []string{
	"ca/advice", "api/delivery", "api/syncwire", "policy/enforcement", "kube",
	"kube/podwatch", "kube/names", "api/mesh", "sync/meshtable",
	"health/delivered", "kube/volumes",
	"policy/gateway", "policy/envoy", "policy/envoy",
}

// serverOnly matches the server and its components.
var serverOnly = regexp.MustCompile(`^internal/(server|(adminapi|fleet|linkerd|state)(/.+)?|machines(/registrations)?|` +
	`policies(/pods)?|mesh/control|kube/(clusters|events|webhook)|spire/(following|podids)|` +
	`identity/(dnsnames|jwtkeys|servercert|signing)|` +
	`trust/(bundlekeys|distribution|federation|naming|publishing|siblings|sources))$`)

// opensServers are the internal packages that run a server or read its files.
var opensServers = []string{"diagnose/doctor", "test/simulation", "deploy/bootstrap"}

func layerOf(dir string) string {
	if strings.HasPrefix(dir, "internal/lib/") {
		return "lib"
	} else if slices.Contains(shared, dir) {
		return "shared"
	}
	layer, _, _ := strings.Cut(dir, "/")
	return layer
}

func TestImportRules(t *testing.T) {
	for _, p := range packages(t) {
		for _, imp := range p.Imports {
			dir, ours := strings.CutPrefix(imp, module+"/")
			if !ours {
				continue
			}
			from := layerOf(p.dir())
			to := layerOf(dir)
			common := to == "lib" || (to == "shared" && from != "lib")
			if from != to && !common && !slices.Contains(layers[from], to) {
				t.Errorf("%s imports %s; layer %s may import only %v", p.dir(), dir, from, layers[from])
			}
			client := strings.HasPrefix(p.dir(), "internal/admin/") || strings.HasPrefix(p.dir(), "agent")
			belowServer := from == "internal" && !slices.Contains(opensServers, p.dir())
			if belowServer && (dir == "server" || (client && serverOnly.MatchString(dir))) {
				t.Errorf("%s imports %s; clients may not import the server's components, nor those its assembly", p.dir(), dir)
			}
		}
	}
}

// TestDesignNamesTheTree checks that DESIGN.md has a row for each directory in internal, and that server has
// no subpackages.
func TestDesignNamesTheTree(t *testing.T) {
	design, err := os.ReadFile("../../DESIGN.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range packages(t) {
		rest, internal := strings.CutPrefix(p.dir(), "internal/")
		top, _, _ := strings.Cut(rest, "/")
		if internal && !strings.Contains(string(design), "`internal/"+top+"` |") {
			t.Errorf("DESIGN.md has no row for internal/%s", top)
		}
		if strings.HasPrefix(p.dir(), "server/") {
			t.Errorf("%s belongs under its subject in internal", p.dir())
		}
	}
}

// usesKubernetes reports whether a package may use client-go and the Kubernetes API types.
func usesKubernetes(dir string) bool {
	return slices.Contains([]string{
		"ca/keys/secrets", "ca/parent/certmanager", "ca/store/kubestore", "cmd/chancery/policy",
		"csr/podauth", "csr/signer", "kube",
		"deploy/bootstrap", "mesh/policyserver", "mesh/policyserver/watch",
		"mesh/registry", "bundle/publish",
		"kube/events", "kube/podwatch", "mesh/registry", "mesh/inject", "kube/webhook",
		"mesh/linkerd",
		"admin/kubeauth", "admin/portforward", "deploy/preflight", "csr/dnsnames",
		"kube/dependents", "kube/volumes", "spire/podids", "spire/podids",
	}, dir)
}

// Some libraries are restricted to a few packages.
func TestRestrictedLibraries(t *testing.T) {
	rules := []struct {
		library string
		may     func(dir string) bool
		why     string
	}{
		{"k8s.io/client-go", usesKubernetes, "it is not listed in usesKubernetes"},
		{"k8s.io/api/", usesKubernetes, "it is not listed in usesKubernetes"},
		{"github.com/envoyproxy/go-control-plane", func(r string) bool {
			return r == "sds" || strings.HasPrefix(r, "sds/") || r == "sds/xds" || r == "policy/envoy" ||
				r == "policy/envoy" || r == "policy/envoy" ||
				strings.HasPrefix(r, "mesh/ads") || strings.Contains(r, "/wds") || strings.HasPrefix(r, "policy/envoy/")
		}, "Envoy's API is known only in the packages that serve or compile xDS"},
		{"github.com/jackc/", func(r string) bool { return r == "ca/store/postgres" || r == "ca/store/postgres/pgtest" }, "only the store knows its engine"},
		{"modernc.org/sqlite", func(r string) bool { return r == "ca/store" }, "only the store knows its engine"},
		{"github.com/zmap/", func(r string) bool { return r == "ca/lint" }, "only ca/lint lints"},
		{"github.com/cloudflare/cfssl", func(r string) bool {
			return r == "ca/cfssl" || r == "ca/parent/cfssl" || r == "cmd/chancery/inspect"
		}, "cfssl stays off the issuing path"},
		{"github.com/spf13/cobra", func(r string) bool { return strings.HasPrefix(r, "cmd/") }, "only commands have flags"},
	}
	for _, p := range packages(t) {
		if strings.HasPrefix(p.dir(), "test/") {
			continue
		}
		for _, imp := range p.Imports {
			for _, r := range rules {
				if strings.HasPrefix(imp, r.library) && !r.may(p.dir()) {
					t.Errorf("%s imports %s: %s", p.dir(), imp, r.why)
				}
			}
		}
	}
}

func TestTestsAreImportedByNobody(t *testing.T) {
	for _, p := range packages(t) {
		for _, imp := range p.Imports {
			if strings.HasPrefix(imp, module+"/test/") && !strings.HasPrefix(p.dir(), "test/") {
				t.Errorf("%s imports %s", p.dir(), imp)
			}
		}
	}
}

func TestPackagesAreDocumented(t *testing.T) {
	for _, p := range packages(t) {
		docs := 0
		fset := token.NewFileSet()
		for _, name := range p.GoFiles {
			if strings.HasSuffix(name, ".pb.go") {
				continue
			}
			file := filepath.Join(p.Dir, name)
			f, err := parser.ParseFile(fset, file, nil, parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			if f.Doc != nil {
				docs++
			}
			checkFunctions(t, fset, p.dir()+"/"+name, f)
		}
		if docs != 1 {
			t.Errorf("%s has %d package comments; want 1", p.dir(), docs)
		}
		for _, bad := range []string{"util", "utils", "common", "pkg", "helpers", "internal"} {
			if path.Base(p.dir()) == bad {
				t.Errorf("%s: the name does not say what it owns", p.dir())
			}
		}
	}
}

func checkFunctions(t *testing.T, fset *token.FileSet, name string, f *ast.File) {
	for _, d := range f.Decls {
		fn, ok := d.(*ast.FuncDecl)
		if !ok {
			continue
		}
		if n := fset.Position(fn.End()).Line - fset.Position(fn.Pos()).Line; n > maxFunction {
			t.Errorf("%s: %s has %d lines; above %d one cannot see it whole", name, fn.Name.Name, n, maxFunction)
		}
		if fn.Name.IsExported() && fn.Doc == nil && (fn.Recv == nil || ast.IsExported(receiver(fn))) && !strings.Contains(name, "test/") {
			t.Errorf("%s: %s is exported and has no comment", name, fn.Name.Name)
		}
	}
}

func receiver(fn *ast.FuncDecl) string {
	e := fn.Recv.List[0].Type
	if s, ok := e.(*ast.StarExpr); ok {
		e = s.X
	}
	if i, ok := e.(*ast.IndexExpr); ok {
		e = i.X
	}
	if id, ok := e.(*ast.Ident); ok {
		return id.Name
	}
	return ""
}

// TestPagesNameRealTests checks that each test that test/README.md names as `directory: TestName` exists.
func TestPagesNameRealTests(t *testing.T) { namesRealTests(t, "test/README.md", 300) }

// namesRealTests checks the tests that a page names. The page's name is relative to the repository's root.
func namesRealTests(t *testing.T, name string, least int) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("../..", name))
	if err != nil {
		t.Fatal(err)
	}
	named := regexp.MustCompile("`([a-z][a-z0-9/]*): ((?:Test|Fuzz)[A-Za-z0-9_]+)`").FindAllStringSubmatch(string(page), -1)
	if len(named) < least {
		t.Fatalf("%s names only %d tests", name, len(named))
	}
	if n := len(regexp.MustCompile(`\b(Test|Fuzz)[A-Z]\w*`).FindAllString(string(page), -1)); n != len(named) {
		t.Errorf("%s names %d tests as `directory: TestName`, and %d in all; the others are not checked",
			name, len(named), n)
	}
	functions := map[string]string{} // source of the test files, by directory
	for _, n := range named {
		dir := n[1]
		test := n[2]
		if _, read := functions[dir]; !read {
			files, err := filepath.Glob(filepath.Join("../..", dir, "*_test.go"))
			if err != nil {
				t.Fatal(err)
			}
			for _, file := range files {
				data, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				functions[dir] += string(data)
			}
		}
		if !strings.Contains(functions[dir], "\nfunc "+test+"(") {
			t.Errorf("%s names %s in %s, which is not there", name, test, dir)
		}
	}
}

// TestFaultsAreForTests checks that production code does not use the fault injection hooks of internal/durable.
func TestFaultsAreForTests(t *testing.T) {
	for _, p := range packages(t) {
		if p.dir() == "internal/durable" || p.dir() == "internal/durable/durabletest" {
			continue
		}
		for _, imp := range p.Imports {
			if imp == module+"/ca/durable/durabletest" {
				t.Errorf("%s imports durabletest", p.dir())
			}
		}
		for _, name := range p.GoFiles {
			data, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				t.Fatal(err)
			}
			if strings.Contains(string(data), "durable.Inject(") {
				t.Errorf("%s/%s calls durable.Inject", p.dir(), name)
			}
		}
	}
}
